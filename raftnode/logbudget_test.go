package raftnode

import (
	"context"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"

	"github.com/quorate-db/quorate/internal/testing/simnet"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/peer"
	"github.com/quorate-db/quorate/raftnode/raftlog"
)

func TestFairShare(t *testing.T) {
	for _, tc := range []struct {
		sizes []int64
		want  int64
	}{
		{nil, 90},
		{[]int64{500}, 90},
		{[]int64{500, 400, 300}, 30},
		{[]int64{500, 0, 10}, 80},
		{[]int64{10, 20}, 80},
	} {
		if got := fairShare(tc.sizes, 90); got != tc.want {
			t.Errorf("share of 90 among %v = %d, want %d", tc.sizes, got, tc.want)
		}
	}
}

// TestLogSize compares a logSize with the size of each entry.
func TestLogSize(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	s := logSize{budget: newLogBudget(func() LogBudget { return DefaultLogBudget })}
	var sizes []int64
	first := uint64(1)
	sum := func(from uint64) (n int64) {
		for _, size := range sizes[from-first:] {
			n += size
		}
		return n
	}
	const slack = 4 * extentBytes // entries are smaller than a extent, and a log has two ends
	for range 300 {
		for range 100 {
			l := &raft.Log{Index: first + uint64(len(sizes)), Data: make([]byte, rng.IntN(8<<10))}
			s.append([]*raft.Log{l})
			sizes = append(sizes, int64(len(l.Data))+entryOverheadBytes)
		}
		cut := rng.IntN(len(sizes))
		s.remove(first, first+uint64(cut))
		first, sizes = first+uint64(cut)+1, sizes[cut+1:]
		if got, want := s.total(), sum(first); got < want-slack || got > want+slack || got != s.budget.bytes.Load() {
			t.Fatalf("%d bytes, of which the budget knows %d; want about %d", got, s.budget.bytes.Load(), want)
		}
		keep := rng.Int64N(1 << 20)
		if got, want := sum(max(s.within(keep), first)), min(keep, sum(first)); got < want-slack || got > want+slack {
			t.Fatalf("the end of %d bytes has %d", want, got)
		}
	}
	s.remove(first+1, first+uint64(len(sizes)))
	if got := s.total(); got > extentBytes {
		t.Fatalf("%d bytes in one entry", got)
	}
}

// TestFollowersThatCatchUp: a leader keeps entries for a follower that is down, until the follower
// has been away for too long or the logs are too large.
func TestFollowersThatCatchUp(t *testing.T) {
	budget := LogBudget{Usual: 1 << 20, Most: 8 << 20}
	value := strings.Repeat("v", 64<<10)
	for name, tc := range map[string]struct {
		writes    int
		away      time.Duration
		snapshots bool
	}{
		"restart":     {64, 5 * time.Second, false},
		"ten minutes": {64, 10 * time.Minute, false},
		"long away":   {64, followerWait + 2*trimEvery, true},
		"too much":    {200, 5 * time.Second, true},
	} {
		t.Run(name, func(t *testing.T) {
			var received atomic.Bool
			bubbleWith(t, 3, Durable, func(o *Options) {
				o.LogBudget = func() LogBudget { return budget }
				o.Hooks.SnapshotReceived = func(kv.ServerID, int64, time.Duration, error) { received.Store(true) }
			}, func(c *testCluster) {
				l := c.leader()
				c.mustPut(l, "k", "first")
				follower := l.id.Node%3 + 1
				c.down(follower)
				for range tc.writes {
					c.mustPut(l, "k", value)
				}
				pause(tc.away)
				if got := l.host.LogBytes(); got > budget.Most || tc.away > followerWait && got > budget.Usual {
					t.Errorf("the log has %d bytes", got)
				}
				c.up(follower)
				c.converged()
				if received.Load() != tc.snapshots {
					t.Errorf("the follower received a snapshot: %t", received.Load())
				}
				c.until("the log is truncated", 2*trimEvery, func() bool { return l.host.LogBytes() <= budget.Usual/trimShare })
			})
		})
	}
}

// Any replica may lead when a member returns, so all of them keep what it needs, however many entries
// that is.
func TestNextLeaderHasTheLogForAnAbsentMember(t *testing.T) {
	var received atomic.Bool
	bubbleWith(t, 3, Durable, func(o *Options) {
		o.LogBudget = func() LogBudget { return LogBudget{Usual: 256 << 10, Most: 64 << 20} }
		o.Hooks.SnapshotReceived = func(kv.ServerID, int64, time.Duration, error) { received.Store(true) }
	}, func(c *testCluster) {
		c.mustPut(c.leader(), "k", "first")
		absent := c.leader().id.Node
		c.down(absent)
		for range 2 {
			l := c.leader()
			for range trailingEntries/2 + 100 {
				c.mustPut(l, "k", "v")
			}
			pause(2 * time.Second)
			c.lead(c.replica(6 - absent - l.id.Node))
		}
		c.up(absent)
		if c.converged(); received.Load() {
			t.Error("the member received a snapshot")
		}
	})
}

func TestFollowerWithoutAnAnswerKeepsItsLog(t *testing.T) {
	bubbleWith(t, 3, Durable, func(o *Options) {
		o.LogBudget = func() LogBudget { return LogBudget{Usual: 256 << 10, Most: 64 << 20} }
		o.Mesh = &gateMesh{Mesh: o.Mesh, drop: func(_ kv.NodeID, m peer.Method, _ []byte) bool { return m == peer.MethodLogNeeded }}
	}, func(c *testCluster) {
		l := c.leader()
		for range 16 {
			c.mustPut(l, "k", strings.Repeat("v", 64<<10))
		}
		follower := c.nodes[l.id.Node%3+1].host
		if pause(2 * trimEvery); follower.LogBytes() < 1<<20 {
			t.Errorf("it has only %d bytes", follower.LogBytes())
		}
		pause(followerWait)
		c.until("the log is truncated", 2*trimEvery, func() bool { return follower.LogBytes() < 256<<10 })
	})
}

// TestLogsShareOneBudget: no shard writes enough for a snapshot of its own. The files of the logs must
// shrink nevertheless, also those that an earlier process with a larger budget has left in tables.
func TestLogsShareOneBudget(t *testing.T) {
	const shards, usual = 8, 2 << 20
	value := strings.Repeat("v", 64<<10)
	synctest.Test(t, func(t *testing.T) {
		c := &testCluster{t: t, net: simnet.New(1), nodes: map[kv.NodeID]*testNode{}, kind: Durable}
		defer c.net.Close()
		fs := vfs.NewMem()
		var shared *raftlog.Shared
		start := func(budget LogBudget) {
			var err error
			if shared, err = raftlog.OpenShared(fs, "log", raftlog.Options{MemTableBytes: 512 << 10, SegmentBytes: usual / 8}); err != nil {
				t.Fatal(err)
			}
			if budget.Usual == usual {
				if err := shared.UseSegments(); err != nil {
					t.Fatal(err)
				}
			}
			c.setup = func(o *Options) {
				o.Logs, o.LogBudget = NewNodeLogs(shared, ""), func() LogBudget { return budget }
			}
			c.up(1)
		}
		stop := func() {
			c.down(1)
			if err := shared.Close(); err != nil {
				t.Error(err)
			}
		}
		write := func() (most int64) {
			for i := range 40 * shards {
				r := c.replicaOf(1, testShard+kv.ShardID(i%shards))
				c.until("it leads", time.Minute, func() bool { return r.Status().LeaderReady })
				c.mustPut(r, "k", value)
				synctest.Wait()
				most = max(most, shared.Stats().DiskBytes)
			}
			return most
		}
		const small = usual + 4<<20 // with the write-ahead logs

		start(DefaultLogBudget)
		for shard := testShard; shard < testShard+shards; shard++ {
			c.create(1, shard, 1, c.members(shard, 1))
		}
		if most := write(); most < 3*small {
			t.Fatalf("only %d bytes with a large budget", most)
		}
		if err := c.replica(1).Snapshot(context.Background()); err != nil {
			t.Fatal(err)
		}
		stop()

		start(LogBudget{Usual: usual, Most: usual})
		defer stop()
		c.until("the old logs shrink", 2*trimEvery, func() bool { return shared.Stats().DiskBytes < small })
		if most := write(); most > small+usual {
			t.Fatalf("the logs took %d bytes with a budget of %d", most, usual)
		}
	})
}
