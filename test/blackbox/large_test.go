//go:build blackbox

package blackbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/internal/localcluster"
	"github.com/quorate-db/quorate/internal/staging"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/test/harness"
	"github.com/quorate-db/quorate/test/load"
)

const (
	// largeMemoryMax bounds the resident memory of a node with --memory 64MiB, whatever the shard's size.
	largeMemoryMax = 600 << 20
	// largeStepMax bounds each step.
	largeStepMax = 2 * time.Hour
)

// largeShard is four nodes with three copies of one shard, which clients write to all the time.
type largeShard struct {
	*harness.Cluster
	bytes int64
	timed bool // the size was chosen, so the machine is expected to be otherwise idle
	pulse *load.Pulse
}

// TestLargeShard takes one shard through all that can happen to it, and logs the figures for
// docs/sizing.md. QUORATE_LARGE_MIB sets its size, and needs five times as much disk. QUORATE_LARGE_AWAY
// is how long a follower stays down.
func TestLargeShard(t *testing.T) {
	mib, err := strconv.ParseInt(cmp.Or(os.Getenv("QUORATE_LARGE_MIB"), "128"), 10, 64)
	away, awayErr := time.ParseDuration(cmp.Or(os.Getenv("QUORATE_LARGE_AWAY"), "0s"))
	if err != nil || awayErr != nil || mib < 128 {
		t.Fatalf("want QUORATE_LARGE_MIB from 128, and a duration in QUORATE_LARGE_AWAY: %v", errors.Join(err, awayErr))
	}
	t.Parallel()
	l := &largeShard{bytes: mib << 20, timed: os.Getenv("QUORATE_LARGE_MIB") != ""}
	l.Cluster = harness.Start(t, harness.Shape{Nodes: 4, Shards: 1, Args: []string{
		"--memory", "64MiB", "--setting", "split_bytes=0,split_load=0,merge_bytes=0,auto_balance=false,history=3h,dead_grace=1h,snapshot_rate=0",
	}})
	l.WaitSettled(t)
	keys := []string{"z~pulse"}
	if l.timed {
		keys = append(keys, "0~pulse") // one in each half
	}
	l.pulse = load.StartPulse(t, l.Endpoints(), keys)
	l.step(t, "load", func() { l.fill(t, l.bytes) })
	l.step(t, "move, interrupted twice", func() { l.moveInterrupted(t) })
	l.step(t, "follower down, and caught up from the log", func() { l.followerAway(t, away) })
	l.step(t, "rebuild after a lost disk", func() { l.loseDisk(t) })

	shard := l.shard(t).ID
	commands := [][]string{{"shards", "split", shard.String()}, {"shards", "merge", shard.String()}, {"check"}}
	if l.timed {
		commands = append(commands, []string{"backup", filepath.Join(t.TempDir(), "backup")})
	}
	for _, c := range commands {
		name := strings.Join(c[:max(len(c)-1, 1)], " ")
		if gap := l.step(t, name, func() { l.run(t, c...) }); l.timed && gap > time.Second {
			t.Errorf("%s held a write for %s", name, gap)
		}
	}
	if l.timed { // otherwise it is enough that the check has found the replicas equal
		l.step(t, "read all", func() { l.fill(t, l.bytes, "--verify") })
	}
	l.pulse.Stop()
	if err := l.pulse.Finish(t); err != nil {
		t.Error(err)
	}
}

// step logs how long do takes and the peak memory so far, and returns the longest wait of a write.
func (l *largeShard) step(t *testing.T, name string, do func()) time.Duration {
	t.Helper()
	l.pulse.Lap()
	began := time.Now()
	do()
	gap, peak := l.pulse.Lap()[0], int64(0)
	for _, i := range l.RunningNodes() {
		_, most := l.Memory(t, i)
		peak = max(peak, most)
	}
	t.Logf("%s: %s, longest write %s, memory of a node at most %d MiB", name, time.Since(began).Round(100*time.Millisecond), gap, peak>>20)
	if peak > largeMemoryMax {
		t.Errorf("a node took more than %d MiB", largeMemoryMax>>20)
	}
	return gap.Wait
}

func (l *largeShard) run(t *testing.T, args ...string) {
	t.Helper()
	var endpoints []string
	for _, i := range l.RunningNodes() {
		endpoints = append(endpoints, l.Endpoint(i))
	}
	if got := harness.RunFor(t, largeStepMax, append(args, "--endpoint", strings.Join(endpoints, ","))...); got.Code != 0 {
		t.Fatalf("%s: exit code %d\n%s%s", args, got.Code, got.Stdout, got.Stderr)
	}
}

// fill writes or verifies values that do not compress. They are the same each time.
func (l *largeShard) fill(t *testing.T, bytes int64, args ...string) {
	t.Helper()
	l.run(t, append([]string{"bench", "load", "--bytes", fmt.Sprint(bytes), "--value-size", "65536", "--clients", "8", "--retry"}, args...)...)
}

func (l *largeShard) await(t *testing.T, what string, check func(context.Context) error) {
	t.Helper()
	limit := 2*time.Minute + time.Duration(l.bytes>>22)*time.Second
	if err := harness.Await(t.Context(), limit, check); err != nil {
		t.Fatalf("%s: %v", what, err)
	}
}

// shard returns the shard once a running node leads it.
func (l *largeShard) shard(t *testing.T) (s client.Shard) {
	t.Helper()
	l.await(t, "a leader", func(ctx context.Context) (err error) {
		if s, err = l.Admin().ShardOf(ctx, "k"); err == nil && (s.Leader == "" || !l.Running(l.number(ctx, s.Leader))) {
			err = fmt.Errorf("the leader is %q", s.Leader)
		}
		return err
	})
	return s
}

// number returns the number of the node with an id.
func (l *largeShard) number(ctx context.Context, id string) (i int) {
	_ = harness.Await(ctx, time.Minute, func(ctx context.Context) error { // 0 fails the caller
		n, err := l.Admin().Node(ctx, id)
		if err == nil {
			_, err = fmt.Sscanf(n.Name, "node%d", &i)
		}
		return err
	})
	return i
}

// roles returns the nodes of the leader and of a follower, and one without a replica.
func (l *largeShard) roles(t *testing.T) (leader, follower, spare int) {
	s := l.shard(t)
	leader, spare = l.number(t.Context(), s.Leader), 1+2+3+4
	for _, r := range s.Replicas {
		i := l.number(t.Context(), r.Node)
		if spare -= i; i != leader {
			follower = i
		}
	}
	return leader, follower, spare
}

// awaitVoters waits until the shard has three voters, none of them on a node, that have applied what
// its leader has now.
func (l *largeShard) awaitVoters(t *testing.T, not int) {
	t.Helper()
	applied := slices.MaxFunc(l.shard(t).Replicas, func(a, b client.Replica) int { return cmp.Compare(a.AppliedIndex, b.AppliedIndex) }).AppliedIndex
	l.await(t, "three voters", func(ctx context.Context) error {
		s, err := l.Admin().ShardOf(ctx, "k")
		if err == nil && (s.Change != nil || len(s.Replicas) != 3 || slices.ContainsFunc(s.Replicas, func(r client.Replica) bool {
			return !r.Voter || r.AppliedIndex < applied || l.number(ctx, r.Node) == not
		})) {
			err = fmt.Errorf("%+v, %+v", s.Change, s.Replicas)
		}
		return err
	})
}

func (l *largeShard) nodeDir(i int) string { return filepath.Join(l.DataDir, localcluster.Name(i)) }

// killAt kills a node once the receiver of a snapshot has so many bytes, and returns the receiver's
// checkpoint. It leaves the transfer slowed to a crawl, so that the move waits however long a restart takes.
func (l *largeShard) killAt(t *testing.T, node, receiver int, shard kv.ShardID, bytes int64) (c staging.Checkpoint) {
	t.Helper()
	dir := staging.In(vfs.Default, filepath.Join(l.nodeDir(receiver), "store"))
	l.Configure(t, client.ConfigChange{SnapshotRate: new(l.bytes / 10)})
	l.await(t, "a part of the snapshot", func(context.Context) error {
		if c, _ = dir.Load(shard); c.Bytes < bytes {
			return fmt.Errorf("%d of %d bytes have arrived", c.Bytes, bytes)
		}
		return nil
	})
	l.Configure(t, client.ConfigChange{SnapshotRate: new(int64(kv.SnapshotRateMin))})
	if err := l.Kill(node); err != nil {
		t.Fatal(err)
	}
	return c
}

func (l *largeShard) restart(t *testing.T, node int) {
	t.Helper()
	if err := l.Cluster.Start(node); err != nil {
		t.Fatal(err)
	}
}

var installedBytes = regexp.MustCompile(`bytes"?[=:](\d+)`)

// moveInterrupted kills first the receiver of a move, and later its sender.
func (l *largeShard) moveInterrupted(t *testing.T) {
	leader, from, to := l.roles(t)
	shard := l.shard(t).ID
	l.Configure(t, client.ConfigChange{SnapshotRate: new(int64(kv.SnapshotRateMin))})
	if _, err := l.Admin().MoveReplica(t.Context(), shard, localcluster.Name(from), localcluster.Name(to)); err != nil {
		t.Fatal(err)
	}
	first := l.killAt(t, to, to, shard, l.bytes/5)
	l.restart(t, to)
	second := l.killAt(t, leader, to, shard, first.Bytes+l.bytes/5)
	l.shard(t) // another node leads
	l.restart(t, leader)
	l.Configure(t, client.ConfigChange{SnapshotRate: new(int64(0))})
	l.awaitVoters(t, from)
	if first.Name != second.Name {
		t.Errorf("the transfer began again after the receiver's restart: %s, then %s", first.Name, second.Name)
	}
	var lines []string
	for _, i := range l.RunningNodes() {
		lines = append(lines, slices.DeleteFunc(l.Grep(i, "a follower has installed the state"), func(line string) bool {
			return !strings.Contains(line, "shard="+shard.String()+" ")
		})...)
	}
	if len(lines) == 0 {
		t.Fatal("no node has sent a snapshot")
	}
	sent, _ := strconv.ParseInt(installedBytes.FindStringSubmatch(lines[len(lines)-1])[1], 10, 64)
	t.Logf("%d MiB had arrived, and the next leader sent %d MiB", second.Bytes>>20, sent>>20)
	if l.timed && sent > l.bytes-second.Bytes+l.bytes/10 { // on a busy machine, the restarted node may lead again
		t.Error("the transfer began again after the sender's restart")
	}
}

// followerAway writes more than the logs usually hold while a follower is down.
func (l *largeShard) followerAway(t *testing.T, away time.Duration) {
	_, follower, _ := l.roles(t)
	installs := func() int { return len(l.Grep(follower, "installed the state from the leader")) }
	before, back := installs(), time.After(away)
	if err := l.Kill(follower); err != nil {
		t.Fatal(err)
	}
	l.fill(t, max(72<<20, l.bytes/8))
	<-back
	l.restart(t, follower)
	if l.awaitVoters(t, 0); installs() != before {
		t.Error("the follower received a snapshot")
	}
}

func (l *largeShard) loseDisk(t *testing.T) {
	_, lost, _ := l.roles(t)
	l.Configure(t, client.ConfigChange{DeadGrace: new(client.Duration(5 * time.Second))})
	if err := errors.Join(l.Kill(lost), os.RemoveAll(l.nodeDir(lost))); err != nil {
		t.Fatal(err)
	}
	l.awaitVoters(t, lost)
	l.Configure(t, client.ConfigChange{DeadGrace: new(client.Duration(time.Hour))})
	l.run(t, "nodes", "remove", localcluster.Name(lost))
}
