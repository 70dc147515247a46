package upgrade

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http/httptest"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/httpd"
	"github.com/quorate-db/quorate/internal/access"
	"github.com/quorate-db/quorate/internal/audit"
	"github.com/quorate-db/quorate/internal/backup"
	"github.com/quorate-db/quorate/internal/localcluster"
	"github.com/quorate-db/quorate/internal/server"
	"github.com/quorate-db/quorate/internal/testing/simnet"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/store/engine"
	"github.com/quorate-db/quorate/test/harness"
	"github.com/quorate-db/quorate/test/memdata"
)

// TestFixturesOpen starts the recorded clusters with today's code, a second after they stopped.
func TestFixturesOpen(t *testing.T) {
	for name, level := range map[string]kv.Level{
		"format1": kv.LevelNewest, "format2": kv.Level2, "format3": kv.Level3, "format3-segments": kv.Level3, "format3-keyspaces": kv.Level3,
		"format4": kv.Level4,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := openFixture(t, name)
			c.checkKeys(t)
			c.checkRequests(t)
			c.checkSettings(t)
			c.checkKeyspace(t, c.client, false)
			c.checkReplicas(t)
			c.checkAuditLogs(t)
			c.checkBackup(t)
			harness.Eventually(t, "the level", func(context.Context) error {
				if got := c.nodes[0].Identity().Level(); got != level {
					return fmt.Errorf("level %d, want %d", got, level)
				}
				return nil
			})
		})
	}
}

// reopened is a recorded cluster that runs in this process.
type reopened struct {
	Fixture
	dir      string
	nodes    []*server.Node
	now      func() time.Time
	endpoint string
	client   *client.Client
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func unpack(t *testing.T, name string) string {
	packed, err := os.ReadFile(filepath.Join("testdata", name+".tar.gz"))
	must(t, err)
	plain, err := gzip.NewReader(bytes.NewReader(packed))
	must(t, err)
	dir := t.TempDir()
	for files := tar.NewReader(plain); ; {
		file, err := files.Next()
		if errors.Is(err, io.EOF) {
			return dir
		}
		must(t, err)
		if path := filepath.Join(dir, file.Name); file.Typeflag == tar.TypeDir {
			must(t, os.MkdirAll(path, 0o700))
		} else {
			data, err := io.ReadAll(files)
			must(t, errors.Join(err, os.WriteFile(path, data, 0o600)))
		}
	}
}

func openFixture(t *testing.T, name string) *reopened {
	c := &reopened{dir: unpack(t, name)}
	data, err := os.ReadFile(filepath.Join(c.dir, "fixture.json"))
	must(t, errors.Join(err, json.Unmarshal(data, &c.Fixture)))
	c.start(t)
	return c
}

// start runs a node for each of the peers, on the directory that it finds or on a new one.
func (c *reopened) start(t *testing.T) {
	began := time.Now()
	c.now = func() time.Time { return c.Stopped.Add(time.Second + time.Since(began)) }
	network := simnet.New(1)
	t.Cleanup(network.Close)
	for i, address := range c.Peers {
		config := server.Config{
			DataDir: filepath.Join(c.dir, localcluster.Name(i+1)), Name: localcluster.Name(i + 1), Cluster: kv.DefaultClusterConfig(),
			HTTP: server.Address{Listen: "127.0.0.1:1"}, Peer: server.Address{Listen: address}, Join: c.Peers, Expect: Nodes,
		}
		node, err := server.Open(t.Context(), config.Defaulted(), server.World{
			FS: engine.DiskFS(), OnDisk: true, Now: c.now, Steady: time.Now, Logger: slog.New(slog.DiscardHandler),
			Mesh: func(id *server.Identity, _ func(kv.NodeID) (string, bool), _ func(map[kv.NodeID]string)) (server.Mesh, error) {
				network.SetAddress(id.Node(), address)
				return network.Node(id.Node()), nil
			},
		})
		must(t, err)
		t.Cleanup(func() { _ = node.Close(t.Context()) }) // the context has ended, so it hands nothing over
		c.nodes = append(c.nodes, node)
	}
	o := httpd.Options{Data: c.nodes[1].Router(), Admin: c.nodes[1].Control(), Now: c.now, FoundedAtLevel1: c.nodes[1].FoundedAtLevel1}
	if c.Root != "" {
		o.Access = tokensOf{c.nodes[1]}
	}
	c.endpoint, c.client = serve(t, c.Root, o)
	harness.Eventually(t, "the cluster serves", func(ctx context.Context) error {
		_, err := Dump(ctx, c.client)
		return err
	})
}

func serve(t *testing.T, token string, o httpd.Options) (string, *client.Client) {
	state := &memdata.Cluster{}
	o.Cluster, o.Health = state, state
	edge := httptest.NewServer(httpd.New(o).Handler())
	t.Cleanup(edge.Close)
	c, err := client.New(client.Config{Endpoints: []string{edge.URL}, Token: token})
	must(t, err)
	t.Cleanup(func() { _ = c.Close() })
	return edge.URL, c
}

type tokensOf struct{ node *server.Node }

func (a tokensOf) Table() (*access.Table, error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	tokens, err := a.node.Control().Tokens(ctx)
	return access.NewTable(tokens, nil), err
}

func (c *reopened) dump(t *testing.T) []Item {
	t.Helper()
	items, err := Dump(t.Context(), c.client)
	must(t, err)
	return slices.DeleteFunc(items, func(i Item) bool { return bytes.Contains(i.Key, []byte("~unknown/")) })
}

func sameItems(t *testing.T, what string, got, want []Item) {
	t.Helper()
	slices.SortFunc(want, func(a, b Item) int { return bytes.Compare(a.Key, b.Key) })
	for i := range max(len(got), len(want)) {
		if i >= len(got) || i >= len(want) {
			t.Fatalf("%s: %d keys, want %d", what, len(got), len(want))
		}
		if !reflect.DeepEqual(got[i], want[i]) {
			t.Fatalf("%s: key %q: %+v, want %+v", what, want[i].Key, got[i], want[i])
		}
	}
}

func (c *reopened) checkKeys(t *testing.T) {
	for i := range c.Written {
		c.Written[i].ContentType = "" // a get has a default, and a scan has none
	}
	sameItems(t, "after the start", c.dump(t), slices.Concat(c.Items, c.Written))
	past, err := c.client.Get(t.Context(), string(c.Past.Key), client.ReadOptions{At: c.Past.Version})
	must(t, err)
	sameItems(t, "a past version", []Item{ItemOf(past)}, []Item{c.Past})
}

func (c *reopened) checkRequests(t *testing.T) {
	before := c.dump(t)
	for _, req := range c.Repeated {
		if body, err := req.Send(t.Context(), c.endpoint, c.Root); err != nil || bytes.Contains(body, []byte(`"code"`)) {
			t.Errorf("%s again: %s, %v", req.IdempotencyKey, body, err)
		}
	}
	sameItems(t, "after repeated requests", c.dump(t), before)
	for _, tc := range []struct{ token, key, refusal string }{{c.Token, "user/past", ""}, {c.Token, "large", " 403 "}, {c.Revoked, "large", " 401 "}} {
		_, err := Request{Method: "GET", Target: "/v1/kv/" + tc.key}.Send(t.Context(), c.endpoint, tc.token)
		if (err == nil) != (tc.refusal == "") || !strings.Contains(fmt.Sprint(err), tc.refusal) {
			t.Errorf("%s: %v, want %q", tc.key, err, tc.refusal)
		}
	}
}

func (c *reopened) checkSettings(t *testing.T) {
	var got map[string]any
	body, err := Request{Method: "GET", Target: "/v1/config"}.Send(t.Context(), c.endpoint, c.Root)
	must(t, errors.Join(err, json.Unmarshal(body, &got)))
	for name, want := range c.Settings {
		if got[name] != want {
			t.Errorf("setting %s is %v, want %v", name, got[name], want)
		}
	}
}

// checkKeyspace compares the keyspace and the rules with what the release reported.
func (c *reopened) checkKeyspace(t *testing.T, cl *client.Client, restored bool) {
	if c.Keyspace == nil {
		return
	}
	var space *Keyspace
	harness.Eventually(t, "the keyspace", func(ctx context.Context) (err error) {
		space, err = DumpKeyspace(ctx, cl)
		return err
	})
	if restored { // a restore skips the revisions that clients may have seen since the backup
		space.Revision = min(space.Revision, c.Keyspace.Revision)
	}
	rules, err := cl.Rules(t.Context())
	if must(t, err); !reflect.DeepEqual(space, c.Keyspace) || !reflect.DeepEqual(rules, c.Rules) {
		t.Errorf("keyspace %+v and rules %+v, want %+v and %+v", space, rules, c.Keyspace, c.Rules)
	}
}

// checkReplicas compares replicas that have replayed different parts of the old logs.
func (c *reopened) checkReplicas(t *testing.T) {
	for _, shard := range c.nodes[1].Meta().State().Shards() {
		harness.Eventually(t, "equal replicas", func(context.Context) error {
			var first *kvpb.ReadResponse
			for _, node := range c.nodes {
				r, err := node.Store().OpenReplica(kv.ShardID(shard.Current.Shard), nil)
				if err != nil {
					return err
				}
				switch got := r.Read(&kvpb.ReadRequest{Digest: true}); {
				case first == nil:
					first = got
				case got.AppliedIndex != first.AppliedIndex || len(got.Digest) == 0:
					return fmt.Errorf("shard %d: indexes %d and %d", shard.Current.Shard, first.AppliedIndex, got.AppliedIndex)
				case !bytes.Equal(got.Digest, first.Digest):
					t.Fatalf("the replicas of shard %d differ at index %d", shard.Current.Shard, got.AppliedIndex)
				}
			}
			return nil
		})
	}
}

func (c *reopened) checkAuditLogs(t *testing.T) {
	data, err := os.ReadFile(filepath.Join(c.dir, localcluster.Name(2), "audit.log"))
	var v audit.Verifier
	if must(t, errors.Join(err, v.File(bytes.NewReader(data)))); v.Summary().Lines == 0 {
		t.Error("the audit log is empty")
	}
}

func (c *reopened) checkBackup(t *testing.T) {
	if len(c.Backup) == 0 {
		return
	}
	target, err := backup.OpenTarget(filepath.Join(c.dir, "backup"), func(string) string { return "" })
	must(t, err)
	b, err := backup.Open(t.Context(), target, 0)
	must(t, err)
	// Under a clock that is minutes behind the real one, every split would be given up as overdue.
	empty := &reopened{dir: t.TempDir(), Fixture: Fixture{Stopped: time.Now(), Peers: c.Peers}}
	empty.start(t)
	_, err = b.Restore(t.Context(), empty.client, backup.Order{}, &backup.Progress{})
	must(t, err)
	c.checkKeyspace(t, empty.client, true)
	got, err := Dump(t.Context(), empty.client)
	must(t, err)
	for _, items := range [][]Item{got, c.Backup} {
		for i := range items { // a restore gives new versions, and turns each expiry into a TTL
			if items[i].Version = 0; !items[i].Expires.IsZero() {
				items[i].Expires = c.Stopped
			}
		}
	}
	sameItems(t, "restored", got, c.Backup)
}
