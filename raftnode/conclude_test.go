package raftnode

import (
	"context"
	"testing"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/internal/standing"
)

// TestConclude ends one of three replicas after the others are lost. It refuses while it knows a
// leader. Then it has everything that was written, including entries that it had not applied, and does
// not run any more.
func TestConclude(t *testing.T) {
	bubbleWith(t, 3, Durable, nil, func(c *testCluster) {
		leader := c.leader()
		last := leader.id.Node%3 + 1
		c.mustPut(leader, "a", "1")
		c.converged()
		r := c.replica(last)
		if err := r.Conclude(context.Background()); kv.CodeOf(err) != kv.CodeConflict {
			t.Errorf("a replica of a living shard was ended: %v", err)
		}
		c.mustPut(leader, "b", "2")
		c.until("the log is everywhere", 20*time.Second, func() bool { return r.Status().LastIndex == leader.Status().LastIndex })
		for id := range c.nodes {
			if id != last {
				c.down(id)
			}
		}
		c.until("the leader is forgotten", 20*time.Second, func() bool { return r.Status().Leader == 0 })
		if end := r.Status(); end.LastTerm == 0 {
			t.Errorf("the end of the log is not known: %+v", end)
		}
		for range 2 {
			if err := r.Conclude(context.Background()); err != nil {
				t.Fatal(err)
			}
		}
		if m := machineOf(r); m.get("a") != "1" || m.get("b") != "2" {
			t.Errorf("a=%s b=%s, want 1 2", m.get("a"), m.get("b"))
		}
		c.until("Raft has stopped", 20*time.Second, func() bool { return r.Status().Role == kv.RoleStopped })
		if s := r.Status(); s.Failure != "" {
			t.Errorf("it counts as failed: %s", s.Failure)
		}
	})
}

// TestConcludedReplicaMeetsItsShard: a replica was ended, and its state contains an entry that was never
// committed. Then the recovery is given up, and the other replicas return with another entry in
// that place. The replica must stop, because its state differs from theirs.
func TestConcludedReplicaMeetsItsShard(t *testing.T) {
	bubbleWith(t, 3, Durable, nil, func(c *testCluster) {
		old := c.leader()
		c.mustPut(old, "a", "1")
		c.converged()
		lost := old.id.Node
		c.net.Isolate(lost, true)
		if put(old, "phantom", "1", time.Second) == nil {
			t.Fatal("a leader without followers acknowledged a write")
		}
		c.mustPut(c.leader(lost), "b", "2")
		c.until("the leader is forgotten", 20*time.Second, func() bool { return old.Status().Leader == 0 })
		if err := old.Conclude(context.Background()); err != nil {
			t.Fatal(err)
		}
		if machineOf(old).get("phantom") != "1" {
			t.Fatal("the last entry was not applied")
		}
		if err := old.Machine().Flush(); err != nil {
			t.Fatal(err)
		}
		c.down(lost)
		c.net.Isolate(lost, false)
		c.up(lost)
		c.mustPut(c.leader(lost), "c", "3")
		c.until("the replica has failed", 20*time.Second, func() bool { return c.replica(lost).Status().Failure != "" })
	})
}

// A replica that has stopped at damaged data lacks the rest of its log, so no shard may be made from it.
func TestHaltedReplicaDoesNotConclude(t *testing.T) {
	bubble(t, 3, func(c *testCluster) {
		r := c.leader()
		c.net.Isolate(r.id.Node, true)
		_ = put(r, "key", "value", time.Second) // stays in its log
		c.until("the leader is forgotten", 20*time.Second, func() bool { return r.Status().Leader == 0 })
		r.standing.on(standing.Halt)
		if err := r.Conclude(context.Background()); err == nil {
			t.Errorf("it has concluded with key=%q", machineOf(r).get("key"))
		}
	})
}
