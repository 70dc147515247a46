//go:build blackbox

package blackbox

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/internal/localcluster"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/test/harness"
)

// The tests in this file run released binaries. scripts/upgrade.sh builds them, and runs the tests.
const firstRelease = "9119e87"

// rolling has the releases that may run beside this one, with their levels.
var rolling = map[string]kv.Level{"7bc3e86": kv.Level2, "5f3f477": kv.Level3, "2b6fa54": kv.Level4}

// mixed is a cluster whose nodes may run different binaries.
type mixed struct {
	*harness.Cluster
	old, today string
	link       string         // the binary of the next node that starts
	upgraded   [4]atomic.Bool // by node: its latest process runs today's binary
}

func startRelease(t *testing.T, commit string, args ...string) *mixed {
	dir := os.Getenv("QUORATE_RELEASES")
	if dir == "" {
		t.Skip("run scripts/upgrade.sh")
	}
	m := &mixed{old: filepath.Join(dir, commit, "quorate"), today: harness.Binary(t), link: filepath.Join(t.TempDir(), "quorate")}
	m.use(t, m.old)
	m.Cluster = harness.Start(t, harness.Shape{Nodes: 3, Shards: 4, Spare: 1, Binary: m.link, Args: args})
	return m
}

func (m *mixed) use(t *testing.T, binary string) {
	t.Helper()
	_ = os.Remove(m.link) // it may not exist yet
	if err := os.Symlink(binary, m.link); err != nil {
		t.Fatal(err)
	}
}

// restart stops a node in good order, and starts it with a binary.
func (m *mixed) restart(t *testing.T, i int, binary string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), harness.WaitMax)
	defer cancel()
	m.use(t, binary)
	if m.Running(i) {
		if err := m.Stop(ctx, i); err != nil {
			t.Fatal(err)
		}
	}
	m.upgraded[i].Store(binary == m.today)
	if err := m.Start(i); err != nil {
		t.Fatal(err)
	}
}

// roll replaces the binary of nodes as docs/upgrades.md says, while clients go on.
func (m *mixed) roll(t *testing.T, s *simpleClients, binary string, nodes ...int) {
	t.Helper()
	for _, i := range nodes {
		quorate(t, m.Cluster, "drain", localcluster.Name(i))
		m.restart(t, i, binary)
		m.WaitReady(t)
		quorate(t, m.Cluster, "drain", localcluster.Name(i), "--undo")
		s.goOn(t, 100)
	}
}

// wantState waits until node i reports a level, and a problem of an upgrade or none.
func (m *mixed) wantState(t *testing.T, i int, level kv.Level, problem string) {
	t.Helper()
	c := m.Client(t, client.Config{Endpoints: []string{m.Endpoint(i)}})
	harness.Eventually(t, "level and problems", func(ctx context.Context) error {
		cluster, err := c.Cluster(ctx)
		problems, problemsErr := c.Problems(ctx)
		got := ""
		for _, p := range problems {
			if p.Code == "mixed-releases" || p.Code == "upgrade-not-finalized" {
				got = p.Code
			}
		}
		if err = errors.Join(err, problemsErr); err == nil && (cluster.Level != level || got != problem) {
			err = fmt.Errorf("level %d and %q, want %d and %q", cluster.Level, got, level, problem)
		}
		return err
	})
}

// wantExit waits until node i has ended by itself, with a text in its log.
func (m *mixed) wantExit(t *testing.T, i int, text string) {
	t.Helper()
	select {
	case <-m.Done(i):
	case <-time.After(harness.WaitMax):
		t.Fatalf("node%d still runs", i)
	}
	if m.ExitError(i) == nil || len(m.Grep(i, text)) == 0 {
		t.Fatalf("node%d ended with %v, and its log lacks %q", i, m.ExitError(i), text)
	}
}

// useLevel2 renews a key and counts in two shards until the returned function is called, which
// checks the counters.
func (m *mixed) useLevel2(t *testing.T) (end func()) {
	c, stop, counted := m.Admin(), make(chan struct{}), 0
	if _, err := c.Put(t.Context(), "lock", nil, client.PutOptions{TTL: time.Hour}); err != nil {
		t.Fatal(err)
	}
	var wg sync.WaitGroup
	wg.Go(func() {
		for ; ; counted++ {
			select {
			case <-stop:
				return
			default:
			}
			// A node that is down does not respond, and the older release learns the level late.
			i := counted%m.Size + 1
			upgraded := m.upgraded[i].Load()
			a, err := harness.Do(t.Context(), http.MethodPost, m.Endpoint(i)+"/v1/kv/lock?op=touch&ttl=1h", "", harness.WaitMax/2)
			if err == nil && a.Status/100 == 4 && upgraded && m.upgraded[i].Load() {
				t.Errorf("touch: %d %s", a.Status, a.Body)
			}
			if _, err := c.Txn(t.Context(), client.Txn{Then: []client.Op{client.AddOp("0/count", 1), client.AddOp("z/count", 1)}}); err != nil {
				t.Errorf("transaction %d: %v", counted, err)
				return
			}
		}
	})
	halt := sync.OnceFunc(func() { close(stop); wg.Wait() })
	t.Cleanup(halt)
	return func() {
		halt()
		for _, key := range []string{"0/count", "z/count"} {
			if item, err := c.Get(t.Context(), key, client.ReadOptions{}); err != nil || string(item.Value) != strconv.Itoa(counted) {
				t.Errorf("%s is %s (%v), want %d", key, item.Value, err, counted)
			}
		}
	}
}

// useLevel3 creates a rule and a keyspace. The returned function works with a lease through each node,
// and checks that the keyspace has counted every change so far.
func (m *mixed) useLevel3(t *testing.T) (use func()) {
	quorate(t, m.Cluster, "rules", "set", "ledger", "--prefix", "ledger/", "--copies", "3")
	quorate(t, m.Cluster, "keyspaces", "create", "app")
	var revision int64
	return func() {
		t.Helper()
		for i := 1; i <= 3; i++ {
			c := m.Client(t, client.Config{Endpoints: []string{m.Endpoint(i)}})
			lease, grantErr := c.GrantLease(t.Context(), "app", time.Hour)
			_, putErr := c.Put(t.Context(), "app/key", nil, client.PutOptions{Lease: lease.ID})
			_, renewErr := c.RenewLease(t.Context(), "app", lease.ID)
			revoked, err := c.RevokeLease(t.Context(), "app", lease.ID)
			if err = errors.Join(grantErr, putErr, renewErr, err); err != nil || revoked.Deleted != 1 || revision != 0 && revoked.Revision != revision+2 {
				t.Fatalf("through node%d, after revision %d: %+v, %v", i, revision, revoked, err)
			}
			revision = revoked.Revision
		}
	}
}

// TestReleaseRollsForwardAndBack upgrades a cluster of each release under writes, goes back,
// upgrades again and finalizes. No request fails.
func TestReleaseRollsForwardAndBack(t *testing.T) {
	t.Parallel()
	for commit, level := range rolling {
		t.Run(commit, func(t *testing.T) {
			t.Parallel()
			rollForwardAndBack(t, commit, level)
		})
	}
}

func rollForwardAndBack(t *testing.T, commit string, level kv.Level) {
	m := startRelease(t, commit)
	m.WaitSettled(t)
	useKeyspace := func() {}
	if level >= kv.Level3 {
		useKeyspace = m.useLevel3(t)
	}
	s, end := startSimpleClients(t, m.Cluster, 4), m.useLevel2(t)
	finalize := func(i int) error {
		_, err := m.Client(t, client.Config{Endpoints: []string{m.Endpoint(i)}}).FinalizeUpgrade(t.Context())
		return err
	}

	m.roll(t, s, m.today, 1)
	m.wantState(t, 1, level, "mixed-releases")
	if err := finalize(1); !client.IsConflict(err) {
		t.Errorf("finalize with older nodes: %v", err)
	}
	useKeyspace()
	m.roll(t, s, m.today, 2, 3)
	useKeyspace()
	m.wantState(t, 2, level, "upgrade-not-finalized")
	// The older release has to read what this one writes for a split and for settings.
	shard, err := m.Admin().ShardOf(t.Context(), "g-client2")
	if err != nil {
		t.Fatal(err)
	}
	quorate(t, m.Cluster, "shards", "split", shard.ID.String(), "--at", "g-client2")
	quorate(t, m.Cluster, "config", "set", "dead_grace=7m", "merge_bytes=0")

	m.roll(t, s, m.old, 3, 2, 1)
	useKeyspace()
	m.roll(t, s, m.today, 1, 2, 3)
	m.wantState(t, 3, level, "upgrade-not-finalized")
	if err := finalize(3); err != nil {
		t.Fatal(err)
	}
	m.wantState(t, 1, kv.LevelNewest, "")
	useKeyspace()
	s.goOn(t, 100)
	s.end()
	end()
	for _, failure := range s.failures {
		t.Error(failure)
	}

	m.restart(t, 1, m.old)
	m.wantExit(t, 1, "use a newer release")
	m.wantExit(t, m.AddNode(t), "upgrade the node")
}

// TestReleaseOfTheFirstLevel refuses to mix with the first release, and opens its data once all nodes
// have stopped.
func TestReleaseOfTheFirstLevel(t *testing.T) {
	t.Parallel()
	const advice = "stop all nodes, then start them with the new release"
	m := startRelease(t, firstRelease, "--retention", "2h")
	keys := []string{"0", "M", "z"}
	for _, key := range keys {
		if _, err := m.Admin().Put(t.Context(), key, []byte(key), client.PutOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	m.restart(t, 1, m.today)
	m.wantExit(t, 1, advice)
	m.restart(t, 1, m.old) // the refused start has done no harm
	m.WaitReady(t)
	m.use(t, m.today)
	m.wantExit(t, m.AddNode(t), advice)

	for i := 1; i <= 3; i++ {
		if err := m.Kill(i); err != nil {
			t.Fatal(err)
		}
	}
	if err := m.StartAll(); err != nil {
		t.Fatal(err)
	}
	m.WaitReady(t)
	m.wantState(t, 1, kv.LevelNewest, "")
	var got []string
	for item, err := range m.Admin().Scan(t.Context(), client.Range{}) {
		if err != nil {
			t.Fatal(err)
		}
		got = append(got, string(item.Value))
	}
	config, err := m.Admin().ClusterConfig(t.Context())
	if !slices.Equal(got, keys) || err != nil || config.History != kv.Duration(2*time.Hour) {
		t.Errorf("values %s, history %s, %v", strings.Join(got, " "), config.History, err)
	}
}
