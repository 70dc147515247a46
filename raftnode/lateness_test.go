package raftnode

import (
	"testing"
	"time"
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
