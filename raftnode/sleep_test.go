package raftnode

import (
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/internal/standing"
	"github.com/quorate-db/quorate/raftnode/internal/wire"
	"github.com/quorate-db/quorate/raftnode/peer"
)

// traffic counts the messages of a cluster by method, and drops none.
type traffic struct {
	mu   sync.Mutex
	sent map[peer.Method]int
}

func watchTraffic(c *testCluster) *traffic {
	tr := &traffic{sent: map[peer.Method]int{}}
	c.net.SetFilter(func(_, _ kv.NodeID, m peer.Method, _ []byte) bool {
		tr.mu.Lock()
		defer tr.mu.Unlock()
		tr.sent[m]++
		return true
	})
	return tr
}

// during returns the appends and the messages with beats that are sent within a time.
func (tr *traffic) during(d time.Duration) (appends, beats int) {
	tr.mu.Lock()
	clear(tr.sent)
	tr.mu.Unlock()
	pause(d)
	tr.mu.Lock()
	defer tr.mu.Unlock()
	return tr.sent[peer.MethodAppendEntries], tr.sent[wire.MethodBeats]
}

// addShards creates more shards on three nodes, each with the preferred leader that first returns.
func (c *testCluster) addShards(n int, first func(kv.ShardID) kv.NodeID, nodes ...kv.NodeID) {
	for _, node := range nodes {
		for shard := testShard + 1; shard <= testShard+kv.ShardID(n); shard++ {
			members := c.members(shard, 3)
			at := first(shard) - 1
			members[0], members[at] = members[at], members[0]
			c.create(node, shard, 1, members)
		}
	}
}

func inTurn(shard kv.ShardID) kv.NodeID { return kv.NodeID(shard%3 + 1) }

// leaders returns the number of shards that each running node leads, their sum, and the sum of their terms.
func (c *testCluster) leaders() (byNode map[kv.NodeID]int, all int, terms uint64) {
	byNode = map[kv.NodeID]int{}
	for id, n := range c.nodes {
		if n.host == nil {
			continue
		}
		for _, r := range n.host.Replicas() {
			if _, term, ready := r.ready(); ready {
				byNode[id]++
				all, terms = all+1, terms+term
			}
		}
	}
	return byNode, all, terms
}

func (c *testCluster) awaitLeaders(n int) {
	c.t.Helper()
	c.until("all shards have leaders", time.Minute, func() bool { _, all, _ := c.leaders(); return all == n })
}

func TestIdleShardsSleep(t *testing.T) {
	bubble(t, 3, func(c *testCluster) {
		c.addShards(20, inTurn, 1, 2, 3)
		c.awaitLeaders(21)
		tr := watchTraffic(c)
		for _, value := range []string{"first", "second"} {
			pause(3 * time.Second)
			_, _, before := c.leaders()
			if appends, beats := tr.during(time.Minute); appends > 0 || beats == 0 || beats > 6*120 {
				t.Errorf("%d appends and %d messages with beats in an idle minute", appends, beats)
			}
			if _, all, terms := c.leaders(); all != 21 || terms != before {
				t.Fatalf("%d leaders are left, and the sum of their terms went from %d to %d", all, before, terms)
			}
			began := time.Now()
			c.mustPut(c.leader(), "k", value)
			if took := time.Since(began); took > 10*time.Millisecond {
				t.Errorf("a write to a sleeping shard took %s", took)
			}
			for id := range c.nodes {
				if err := c.replica(id).ReadIndex(c.t.Context()); err != nil || machineOf(c.replica(id)).get("k") != value {
					t.Errorf("node %s does not read the write: %v", id, err)
				}
			}
		}
	})
}

// Nodes of an earlier release know no beats.
func TestShardsStayAwakeUntilAllowed(t *testing.T) {
	var allowed atomic.Bool
	bubbleWith(t, 3, Durable, func(o *Options) { o.Scale.MaySleep = allowed.Load }, func(c *testCluster) {
		c.leader()
		tr := watchTraffic(c)
		if appends, beats := tr.during(10 * time.Second); appends == 0 || beats > 0 {
			t.Errorf("before: %d appends and %d messages with beats", appends, beats)
		}
		allowed.Store(true)
		pause(2 * time.Second)
		if appends, beats := tr.during(10 * time.Second); appends > 0 || beats == 0 {
			t.Errorf("afterwards: %d appends and %d messages with beats", appends, beats)
		}
	})
}

// No node reports the leader's node as gone or silent here: the followers have only their timers.
func TestSleepingLeaderIsReplaced(t *testing.T) {
	for name, lose := range map[string]func(*testCluster, *Replica){
		"cut off": func(c *testCluster, l *Replica) { c.net.Isolate(l.id.Node, true) },
		"mute":    func(_ *testCluster, l *Replica) { l.standing.on(standing.Stall) },
		"failed":  func(_ *testCluster, l *Replica) { l.fail(replicaFailed, errors.New("a test")) },
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, 3, func(c *testCluster) {
				old := c.leader()
				pause(10 * time.Second)
				lose(c, old)
				began := time.Now()
				if err := put(c.leader(old.id.Node), "k", "v", time.Second); err != nil || time.Since(began) > 5*time.Second {
					t.Errorf("the next write came after %s: %v", time.Since(began), err)
				}
				c.until("the old leader steps down", 2*time.Second, func() bool { _, _, leads := old.leading(); return !leads })
			})
		})
	}
}

// A follower forgets its commit index when it restarts, and beats do not carry it to the library.
func TestRestartedFollowerWakesItsLeader(t *testing.T) {
	bubble(t, 3, func(c *testCluster) {
		l := c.leader()
		term, follower := l.Status().Term, l.id.Node%3+1
		c.mustPut(l, "k", "v")
		pause(10 * time.Second)
		c.down(follower)
		c.up(follower)
		c.until("it has applied the write", 2*time.Second, func() bool { return machineOf(c.replica(follower)).get("k") == "v" })
		if l.Status().Term != term {
			t.Error("there was an election")
		}
	})
}

func TestLinkToASilentFollowerSleeps(t *testing.T) {
	bubble(t, 3, func(c *testCluster) {
		l := c.leader()
		follower := l.id.Node%3 + 1
		c.net.Isolate(follower, true)
		c.mustPut(l, "k", "v")
		pause(15 * time.Second)
		if appends, _ := watchTraffic(c).during(30 * time.Second); appends > 0 {
			t.Errorf("%d appends in an idle shard", appends)
		}
		c.net.Isolate(follower, false)
		c.until("it has applied the write", 2*time.Second, func() bool { return machineOf(c.replica(follower)).get("k") == "v" })
	})
}

func TestFollowerRefusesOtherBeats(t *testing.T) {
	bubble(t, 3, func(c *testCluster) {
		l := c.leader()
		pause(5 * time.Second)
		f, s := c.replica(l.id.Node%3+1), l.Status()
		good := wire.Beat{Envelope: wire.Envelope{From: l.id, To: f.id}, Term: s.Term, Index: s.LastIndex}
		for name, change := range map[string]func(*wire.Beat){
			"":                    func(*wire.Beat) {},
			"older term":          func(b *wire.Beat) { b.Term-- },
			"newer term":          func(b *wire.Beat) { b.Term++ },
			"longer log":          func(b *wire.Beat) { b.Index++ },
			"another sender":      func(b *wire.Beat) { b.From.Incarnation++ },
			"another incarnation": func(b *wire.Beat) { b.To.Incarnation++ },
		} {
			b := good
			change(&b)
			if accepted := f.host.acceptBeat(b, time.Now()); accepted != (name == "") {
				t.Errorf("%q: accepted is %t", name, accepted)
			}
		}
	})
}
