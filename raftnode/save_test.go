package raftnode

import (
	"fmt"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/quorate-db/quorate/kv"
)

// TestInstallOnAFullDisk: a follower installs the leader's state while its disk is full. It must
// not claim to have the state, even after crashes, and continues when there is room.
func TestInstallOnAFullDisk(t *testing.T) {
	for _, restart := range []bool{false, true} {
		t.Run(fmt.Sprintf("restart=%t", restart), func(t *testing.T) {
			bubble(t, 3, func(c *testCluster) {
				slow := c.leaveBehind(c.leader())
				disk := c.nodes[slow].disks[testShard]
				disk.fill(true)
				c.net.Heal()
				c.until("installed in memory", time.Minute, func() bool { return machineOf(c.replica(slow)).get("k") == "v" })
				pause(time.Minute)
				r := c.replica(slow)
				if s := r.Status(); s.Failure != "" || problemOf(r) != "state-not-saved" || r.inst.Load() != nil {
					t.Fatalf("on a full disk: %+v", s)
				}
				if restart {
					c.down(slow)
					c.up(slow)
					if got := machineOf(c.replica(slow)).get("k"); got != "" {
						t.Fatalf("k=%q is on a disk that is full", got)
					}
				}
				disk.fill(false)
				c.mustPut(c.leader(), "after", "v")
				c.converged()
				if p := problemOf(c.replica(slow)); p != "" {
					t.Fatalf("with room again: %s", p)
				}
				c.down(slow)
				c.up(slow)
				c.mustPut(c.leader(), "last", "v")
				c.converged()
			})
		})
	}
}

// TestSnapshotOnAFullDisk: if the state cannot be flushed, the log is kept and the replica
// continues. The snapshot is taken as soon as there is room, without further writes.
func TestSnapshotOnAFullDisk(t *testing.T) {
	bubbleWith(t, 3, Durable, func(o *Options) {
		o.Timing.SnapshotEntries, o.Timing.TrailingEntries = 50, 20
	}, func(c *testCluster) {
		l := c.leader()
		disk := c.nodes[l.id.Node].disks[testShard]
		disk.fill(true)
		before := l.snaps.Flushed().Index
		for i := range 300 {
			c.mustPut(l, "k", fmt.Sprint(i))
		}
		pause(time.Minute)
		if s := l.Status(); s.Failure != "" || problemOf(l) != "state-not-saved" || l.snaps.Flushed().Index != before {
			t.Fatalf("on a full disk: flushed at %d, %+v", l.snaps.Flushed().Index, s)
		}
		if first, _ := c.nodes[l.id.Node].logs.store(l.id).FirstIndex(); first > before+1 {
			t.Fatalf("the log begins at %d, the state on disk is at %d", first, before)
		}
		disk.fill(false)
		c.until("flushed", time.Minute, func() bool { return l.snaps.Flushed().Index >= 300 && problemOf(l) == "" })
	})
}

// TestFailedSaveIsRepeated: the problem ends although nothing else needs the state on disk any more.
func TestFailedSaveIsRepeated(t *testing.T) {
	bubbleWith(t, 3, Durable, func(*Options) {}, func(c *testCluster) {
		l := c.leader()
		c.mustPut(l, "k", "v")
		l.saved(kv.Applied{}, syscall.ENOSPC)
		c.until("saved", time.Minute, func() bool { return problemOf(l) == "" })
	})
}

// TestFollowersWithoutRoom: a leader whose followers refuse entries still leads, but answers no
// write. It reports that.
func TestFollowersWithoutRoom(t *testing.T) {
	var full atomic.Bool
	bubbleWith(t, 3, Durable, func(o *Options) {
		o.Room = func() error {
			if full.Load() {
				return kv.Errorf(kv.CodeStorageFull, kv.OutcomeNotApplied, "full")
			}
			return nil
		}
	}, func(c *testCluster) {
		l := c.leader()
		c.mustPut(l, "k", "1")
		pause(time.Minute)
		full.Store(true)
		if err := put(l, "k", "2", 2*unansweredMax); kv.CodeOf(err) != kv.CodeOutcomeUnknown {
			t.Fatalf("a write that no follower takes: %v", err)
		}
		if got := problemOf(l); got != "writes-stuck" {
			t.Fatalf("the leader reports %q", got)
		}
		full.Store(false)
		c.mustPut(l, "k", "3")
		if got := problemOf(l); got != "" {
			t.Fatalf("with room again, the leader reports %q", got)
		}
	})
}
