package raftnode

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorate-db/quorate/internal/testing/simnet"
	"github.com/quorate-db/quorate/kv"
)

// late makes all nodes short of CPU time.
func late(o *Options) { o.Scale.Delay = func(kv.NodeID) time.Duration { return time.Second } }

func TestLateNodesWaitLongerForTheirLeader(t *testing.T) {
	bubbleWith(t, 3, Durable, late, func(c *testCluster) {
		old := c.leader()
		pause(10 * time.Second)
		c.net.Isolate(old.id.Node, true)
		pause(1400 * time.Millisecond)
		for id, n := range c.nodes {
			if id != old.id.Node {
				n.host.silent(old.id.Node)
			}
		}
		pause(300 * time.Millisecond)
		for id := range c.nodes {
			if leader, _ := c.replica(id).leader(); id != old.id.Node && leader != old.id {
				t.Errorf("node %s has given up on its leader", id)
			}
		}
		c.mustPut(c.leader(old.id.Node), "k", "v")
	})
}

// A network that holds back all messages stands for schedulers that do.
func TestLateLeaderKeepsItsOffice(t *testing.T) {
	othersLate := func(o *Options) {
		o.Scale.Delay = func(node kv.NodeID) time.Duration {
			if node == o.Node {
				return 0
			}
			return time.Second
		}
	}
	// The host's regular excuses go by the delay of any node. Without that, they are as useless as if they had stalled.
	stalled := func(o *Options) {
		o.Scale.Delay = func(node kv.NodeID) time.Duration { return time.Duration(min(node, 1)) * time.Second }
	}
	for name, when := range map[string]struct {
		idle time.Duration
		late func(*Options)
	}{
		"busy": {0, late}, "asleep": {10 * time.Second, late}, "only its followers are late": {10 * time.Second, othersLate},
		"no excuse arrives in time": {0, stalled},
	} {
		t.Run(name, func(t *testing.T) {
			bubbleWith(t, 3, Durable, when.late, func(c *testCluster) {
				l := c.leader()
				term := l.Status().Term
				for range 10 {
					c.mustPut(l, "k", "v")
					pause(100 * time.Millisecond)
				}
				pause(when.idle)
				c.net.SetAll(simnet.Link{DelayMin: 1200 * time.Millisecond, DelayMax: 1200 * time.Millisecond})
				pause(1200 * time.Millisecond)
				c.net.SetAll(simnet.Link{})
				pause(5 * time.Second)
				if _, _, leads := l.leading(); !leads || l.Status().Term != term {
					t.Fatal("the leader has lost its office")
				}
				c.net.Isolate(l.id.Node, true)
				c.until("a leader that is cut off steps down", 6*time.Second, func() bool { _, _, leads := l.leading(); return !leads })
			})
		})
	}
}

func TestFollowersWaitLongerOnlyForALateLeader(t *testing.T) {
	for name, leaderIsLate := range map[string]bool{"the leader is late": true, "a follower is": false} {
		t.Run(name, func(t *testing.T) {
			var leader atomic.Uint64
			someLate := func(o *Options) {
				o.Scale.Delay = func(node kv.NodeID) time.Duration {
					if node == 0 || (uint64(node) == leader.Load()) == leaderIsLate {
						return time.Second
					}
					return 0
				}
			}
			bubbleWith(t, 3, Durable, someLate, func(c *testCluster) {
				old := c.leader()
				leader.Store(uint64(old.id.Node))
				pause(10 * time.Second)
				c.net.Isolate(old.id.Node, true)
				began := time.Now()
				c.leader(old.id.Node)
				if took := time.Since(began); (took > 3500*time.Millisecond) != leaderIsLate {
					t.Errorf("another leader after %s", took)
				}
			})
		})
	}
}

func TestLateLeaderStaysWhileResponsesTakeSeconds(t *testing.T) {
	bubbleWith(t, 3, Durable, late, func(c *testCluster) {
		l := c.leader()
		term := l.Status().Term
		c.mustPut(l, "k", "v")
		pause(10 * time.Second)
		c.net.SetAll(simnet.Link{DelayMin: 1200 * time.Millisecond, DelayMax: 1200 * time.Millisecond})
		pause(20 * time.Second)
		if _, _, leads := l.leading(); !leads || l.Status().Term != term {
			t.Error("the leader has lost its office")
		}
	})
}

func TestLateFollowersOfADeadLeaderDoNotCompete(t *testing.T) {
	bubbleWith(t, 3, Durable, late, func(c *testCluster) {
		old := c.leader()
		term := old.Status().Term
		c.mustPut(old, "k", "v")
		pause(time.Second)
		c.net.SetAll(simnet.Link{DelayMin: 300 * time.Millisecond, DelayMax: 300 * time.Millisecond})
		c.net.Down(old.id.Node, simnet.Killed)
		if next := c.leader(old.id.Node).Status().Term; next != term+1 {
			t.Errorf("term %d follows %d", next, term)
		}
	})
}
