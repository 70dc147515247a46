package raftnode

import (
	"testing"
	"time"

	"github.com/quorate-db/quorate/internal/testing/simnet"
)

func TestLateNodesWaitLongerForTheirLeader(t *testing.T) {
	late := func(o *Options) { o.Scale.Delay = func() time.Duration { return time.Second } }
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
	late := func(o *Options) { o.Scale.Delay = func() time.Duration { return time.Second } }
	for name, idle := range map[string]time.Duration{"busy": 0, "asleep": 10 * time.Second} {
		t.Run(name, func(t *testing.T) {
			bubbleWith(t, 3, Durable, late, func(c *testCluster) {
				l := c.leader()
				term := l.Status().Term
				for range 10 {
					c.mustPut(l, "k", "v")
					pause(100 * time.Millisecond)
				}
				pause(idle)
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
