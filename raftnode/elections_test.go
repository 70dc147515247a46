package raftnode

import (
	"io"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate-db/quorate/internal/testing/simnet"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/internal/wire"
	"github.com/quorate-db/quorate/raftnode/peer"
)

func TestElectionsTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := elections{timeout: time.Second}
		owners := make([]atomic.Pointer[turn], electionsMax+4)
		var turns []<-chan struct{}
		for i := range owners {
			turns = append(turns, e.join(&owners[i], testShard))
		}
		want := func(when string, waiting ...int) {
			t.Helper()
			synctest.Wait()
			var got []int
			for i, begun := range turns {
				select {
				case <-begun:
				default:
					got = append(got, i-electionsMax)
				}
			}
			if !slices.Equal(got, waiting) {
				t.Fatalf("%s: %v wait, want %v", when, got, waiting)
			}
		}
		want("at first", 0, 1, 2, 3)
		if e.join(&owners[electionsMax], testShard) != turns[electionsMax] {
			t.Error("a replica that asks again loses its place")
		}
		var meta atomic.Pointer[turn]
		<-e.join(&meta, kv.MetaShard)
		e.leave(&meta)
		want("after the meta shard's", 0, 1, 2, 3)
		e.hurry(&owners[electionsMax+2])
		e.leave(&owners[0])
		want("with a request for the third", 0, 1, 3)
		e.leave(&owners[electionsMax+1])
		want("after the second has found a leader", 0, 3)
		e.leave(&owners[1])
		want("after another election", 3)
		pause(e.timeout)
		want("after a timeout")
		pause(e.timeout)
		synctest.Wait()
		if e.running != 0 {
			t.Errorf("%d elections still run", e.running)
		}
	})
}

// lineCounter counts the lines of a log.
type lineCounter struct{ atomic.Int64 }

func (c *lineCounter) Write(p []byte) (int, error) {
	c.Add(1)
	return len(p), nil
}

// A node that leads all shards dies. Elections are slow, so that they would all overlap.
func TestStormOfElectionsIsBounded(t *testing.T) {
	const shards = 3 * electionsMax
	var lines lineCounter
	logger := slog.New(slog.NewTextHandler(&lines, nil))
	bubbleWith(t, 3, Durable, func(o *Options) { o.Logger = logger }, func(c *testCluster) {
		c.addShards(shards-1, func(kv.ShardID) kv.NodeID { return 1 }, 1, 2, 3)
		c.awaitLeaders(shards)
		pause(10 * time.Second)
		const trip = 100 * time.Millisecond
		c.net.SetAll(simnet.Link{DelayMin: trip / 2, DelayMax: trip / 2})
		var mu sync.Mutex
		asked, most := map[kv.NodeID]map[kv.ShardID]time.Time{2: {}, 3: {}}, 0
		c.net.SetFilter(func(from, _ kv.NodeID, m peer.Method, req []byte) bool {
			if from != 1 && (m == peer.MethodRequestVote || m == peer.MethodPreVote) {
				mu.Lock()
				defer mu.Unlock()
				asked[from][wire.NewReader(req).Envelope().To.Shard] = time.Now()
				maps.DeleteFunc(asked[from], func(_ kv.ShardID, at time.Time) bool { return time.Since(at) >= trip/2 })
				most = max(most, len(asked[from]))
			}
			return true
		})
		lines.Store(0)
		c.down(1)
		c.nodes[2].host.unreachable(1)
		c.nodes[3].host.unreachable(1)
		c.awaitLeaders(shards)
		pause(time.Minute)
		mu.Lock()
		defer mu.Unlock()
		if most != electionsMax {
			t.Errorf("a node ran %d elections at once, want %d", most, electionsMax)
		}
		if n := lines.Load(); n > 30 {
			t.Errorf("the three nodes logged %d lines", n)
		}
	})
}

// The node that creates its replicas first does not lead all of many new shards.
func TestPreferredLeadersWinAtFounding(t *testing.T) {
	const shards = 4 * electionsMax
	bubble(t, 3, func(c *testCluster) {
		for node := range kv.NodeID(3) {
			c.addShards(shards-1, inTurn, node+1)
			pause(time.Second)
		}
		c.awaitLeaders(shards)
		if byNode, _, _ := c.leaders(); byNode[3] < shards/5 {
			t.Errorf("leaders by node: %v", byNode)
		}
	})
}

// Candidates that wait for their turn begin no new rounds, and all are elected once they can be.
func TestWaitingCandidatesRest(t *testing.T) {
	const shards = 6 * electionsMax
	var rounds atomic.Int64
	count := &slog.HandlerOptions{Level: slog.LevelDebug, ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.MessageKey && a.Value.String() == "entering candidate state" {
			rounds.Add(1)
		}
		return a
	}}
	bubbleWith(t, 3, Durable, func(o *Options) { o.Logger = slog.New(slog.NewTextHandler(io.Discard, count)) }, func(c *testCluster) {
		c.addShards(shards-1, func(kv.ShardID) kv.NodeID { return 1 }, 1)
		pause(5 * time.Second)
		rounds.Store(0)
		const seconds = 10
		pause(seconds * time.Second)
		// A turn is followed by at most two rounds before the timer is parked again.
		if n := rounds.Load(); n == 0 || n > 3*electionsMax*seconds {
			t.Errorf("%d rounds in %d s", n, seconds)
		}
		c.addShards(shards-1, func(kv.ShardID) kv.NodeID { return 1 }, 2, 3)
		c.awaitLeaders(shards)
	})
}
