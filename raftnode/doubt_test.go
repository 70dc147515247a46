package raftnode

import (
	"testing"
	"time"
)

// A node from an old disk gets a replica long after its doubt has ended. The replica may have existed
// before, so it must not help one that lags to a majority.
func TestEmptyReplicaOfARestoredNodeDoesNotVote(t *testing.T) {
	bubble(t, 3, func(c *testCluster) {
		c.lead(c.replica(1))
		c.down(2)
		c.mustPut(c.replica(1), "acknowledged", "by 1 and 3")
		c.down(1)
		c.down(3)
		delete(c.nodes, 3)
		c.up(3)
		restored := c.nodes[3].host
		restored.Doubt()
		c.until("the doubt ends", time.Minute, func() bool { return !restored.Doubting() })
		c.create(3, testShard, 1, nil)
		c.up(2)
		pause(30 * time.Second)
		if c.replica(2).Status().LeaderReady {
			t.Fatal("the replica that lacks a write leads")
		}
		c.up(1)
		c.converged()
		c.until("the doubt ends again", time.Minute, func() bool { return !restored.Doubting() })
	})
}
