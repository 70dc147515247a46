package raftnode

import (
	"bytes"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorate-db/quorate/kv"
)

// testReserve takes commands that set an empty value for deletes.
type testReserve struct{}

func (testReserve) Left() bool                   { return true }
func (testReserve) AddsData(command []byte) bool { return !bytes.HasSuffix(command, []byte("=")) }

// TestReserve: a follower without room takes deletes, and other writes only if the shard needs it for
// them.
func TestReserve(t *testing.T) {
	var full [4]atomic.Bool
	bubbleWith(t, 3, Durable, func(o *Options) {
		o.Reserve = testReserve{}
		o.Room = func() error {
			if full[o.Node].Load() {
				return kv.Errorf(kv.CodeStorageFull, kv.OutcomeNotApplied, "full")
			}
			return nil
		}
	}, func(c *testCluster) {
		l := c.leader()
		one, other := c.replica(l.id.Node%3+1), c.replica((l.id.Node+1)%3+1)
		c.mustPut(l, "k", "1")
		c.converged()
		full[one.id.Node].Store(true)
		full[other.id.Node].Store(true)
		if err := put(l, "k", "", neededAfter/2); err != nil {
			t.Fatalf("a delete: %v", err)
		}
		if err := put(l, "k", "2", 10*neededAfter); err != nil {
			t.Fatalf("a write that needs a full follower: %v", err)
		}
		full[one.id.Node].Store(false)
		full[other.id.Node].Store(false)
		c.converged()

		full[one.id.Node].Store(true)
		c.mustPut(l, "k", "3")
		pause(time.Minute)
		if got := machineOf(one).get("k"); got != "2" || problemOf(one) != kv.ProblemNoRoom {
			t.Fatalf("a full follower that is not needed has %q and reports %q", got, problemOf(one))
		}
		full[one.id.Node].Store(false)
		c.converged()
		if got := problemOf(one); got != "" {
			t.Fatalf("with room again, it reports %q", got)
		}

		// It refuses an entry that is never committed, and then leads.
		c.down(other.id.Node)
		full[one.id.Node].Store(true)
		if put(l, "k", "4", neededAfter/2) == nil {
			t.Fatal("a full follower takes a write at once")
		}
		c.down(l.id.Node)
		full[one.id.Node].Store(false)
		one.Stand()
		c.up(other.id.Node)
		c.lead(one)
		if pause(time.Minute); problemOf(one) != "" {
			t.Fatalf("as the leader, it reports %q", problemOf(one))
		}
	})
}
