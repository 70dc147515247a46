package raftnode

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorate-db/quorate/internal/testing/simnet"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/internal/adapter"
	"github.com/quorate-db/quorate/raftnode/internal/wire"
	"github.com/quorate-db/quorate/raftnode/peer"
)

const slowLink = 5e6 / 8 // bytes per second

// roles returns the leader of three replicas, and the nodes of its followers.
func (c *testCluster) roles() (leader *Replica, one, other kv.NodeID) {
	leader = c.leader()
	one = leader.id.Node%3 + 1
	return leader, one, one%3 + 1
}

func (c *testCluster) overwrite(r *Replica, times, bytes int) {
	c.t.Helper()
	for range times {
		c.mustPut(r, "k", strings.Repeat("v", bytes))
	}
}

// A follower returns with a backlog, and the other one dies.
func TestBacklogTakesTheTimeOfTheLink(t *testing.T) {
	for name, tc := range map[string]struct {
		entries, bytes, bandwidth int
		roundTrip                 time.Duration
	}{
		"small entries":         {3000, 1, 100e6, 0},
		"distant":               {1000, 1, 100e6, 100 * time.Millisecond},
		"slow link":             {4, 1e6, slowLink, 0},
		"largest entry":         {1, kv.CommandBytesMax, slowLink, 0},
		"very slow link":        {20, 50e3, slowLink / 5, 0},
		"small entries, slowly": {2000, 1000, slowLink, 0},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, 3, func(c *testCluster) {
				l, late, other := c.roles()
				c.net.Isolate(late, true)
				c.overwrite(l, tc.entries, tc.bytes)
				pause(2 * time.Second)
				c.net.SetAll(simnet.Link{DelayMin: tc.roundTrip/2 + time.Microsecond})
				c.net.SetBandwidth(tc.bandwidth)
				before, missing := c.net.Counters().Bytes, tc.entries*(tc.bytes+100)
				c.until("contact", 2*time.Second, func() bool { return c.replica(late).Status().LastIndex > 3 || c.net.Counters().Bytes > before+10e3 })
				c.down(other)

				bound := 3*time.Second + time.Duration(missing)*time.Second/time.Duration(tc.bandwidth)
				if err := put(l, "k", "v", bound); err != nil {
					t.Errorf("no write within %s: %v", bound, err)
				}
				if sent := c.net.Counters().Bytes - before; sent > int64(missing)*11/10 {
					t.Errorf("%d bytes were sent for a backlog of %d", sent, missing)
				}
			})
		})
	}
}

func TestDistantFollowerKeepsUp(t *testing.T) {
	bubble(t, 3, func(c *testCluster) {
		l, far, _ := c.roles()
		c.net.SetZone(far, "far")
		c.net.SetZonesApart(peer.RoundTripMax)
		for second := range 4 {
			had := l.Status().LastIndex
			for began := time.Now(); time.Since(began) < time.Second; pause(time.Millisecond / 2) {
				c.mustPut(l, "k", "v")
			}
			if has := c.replica(far).Status().LastIndex; has < had {
				t.Fatalf("second %d: the follower is at %d; a second ago the leader was at %d", second, has, had)
			}
		}
	})
}

// Below level 5, a backlog arrives in messages that every release accepts, also over a slow link.
func TestBacklogForEarlierReleases(t *testing.T) {
	bubbleWith(t, 3, Durable, func(o *Options) { o.Scale.Resume.Streams = nil }, func(c *testCluster) {
		l, late, _ := c.roles()
		c.down(late)
		c.overwrite(l, 500, 1)
		c.overwrite(l, 2, 3e6)
		c.net.SetBandwidth(slowLink)
		c.net.SetFilter(func(_, _ kv.NodeID, m peer.Method, req []byte) bool {
			if m == wire.MethodAppendPart {
				t.Error("an append was sent in parts")
			}
			if in := wire.NewReader(req); m == peer.MethodAppendEntries {
				if a, err := adapter.DecodeAppend(in, in.Envelope()); err != nil || len(a.Entries) > 64 {
					t.Errorf("an append has too many entries, or is malformed: %v", err)
				}
			}
			return true
		})
		c.up(late)
		c.until("caught up", 15*time.Second, func() bool { return c.replica(late).Status().AppliedIndex == l.Status().AppliedIndex })
	})
}

func TestCopyIsSentWhereCheaper(t *testing.T) {
	for image, want := range map[int64]int32{200e3: 1, 5e6: 0} {
		var copies atomic.Int32
		bubbleWith(t, 3, Durable, func(o *Options) {
			o.Scale.Resume.ImageBytes = func(kv.ShardID) (int64, bool) { return image, true }
			o.Hooks.SnapshotReceived = func(kv.ServerID, int64, time.Duration, error) { copies.Add(1) }
		}, func(c *testCluster) {
			l, late, other := c.roles()
			c.down(late)
			c.overwrite(l, 30, 200e3)
			c.up(late)
			c.converged()
			c.down(other)
			c.putSomewhere("k", "v")
			if copies.Load() != want {
				t.Errorf("%d copies of %d bytes were sent in place of 6 MB, want %d", copies.Load(), image, want)
			}
		})
	}
}

func TestCopyOverASlowLink(t *testing.T) {
	bubbleWith(t, 3, Durable, func(o *Options) { o.Timing.TrailingEntries = 1 }, func(c *testCluster) {
		l, late, _ := c.roles()
		c.down(late)
		c.overwrite(l, 3, 1) // a test machine's image has 3 MiB
		if err := l.Snapshot(c.t.Context()); err != nil {
			t.Fatal(err)
		}
		c.net.SetBandwidth(100e3)
		c.up(late)
		c.until("installed", 34*time.Second, func() bool { return c.replica(late).Status().AppliedIndex == l.Status().AppliedIndex })
	})
}

// The library holds committed entries in memory until they are applied.
func TestFollowerReceivesNoFasterThanItApplies(t *testing.T) {
	bubble(t, 3, func(c *testCluster) {
		l, late, _ := c.roles()
		c.converged()
		c.net.Isolate(late, true)
		c.overwrite(l, 40, 1e6)
		release := machineOf(c.replica(late)).hang()
		c.net.Isolate(late, false)
		pause(4 * time.Second)
		if s := c.replica(late).Status(); s.LastIndex == s.AppliedIndex || s.LastIndex > s.AppliedIndex+25 {
			t.Errorf("the follower holds %d entries of 1 MB", s.LastIndex-s.AppliedIndex)
		}
		release()
		c.converged()
	})
}

// A former leader returns with entries that were never committed, and a later leader knows nothing of its log.
func TestDifferingLogsMatchInFewRoundTrips(t *testing.T) {
	bubble(t, 3, func(c *testCluster) {
		old := c.leader()
		c.net.Isolate(old.id.Node, true)
		for range 20 {
			old.inst.Load().Apply(nil)
		}
		next := c.leader(old.id.Node)
		c.overwrite(next, 30, 1)
		third := c.replica(6 - old.id.Node - next.id.Node)
		pause(3 * time.Second)
		c.lead(third)
		c.net.SetZone(old.id.Node, "far")
		c.net.SetZonesApart(peer.RoundTripMax)
		c.net.Isolate(old.id.Node, false)
		c.until("caught up", 4*time.Second, func() bool { return old.Status().AppliedIndex == third.Status().AppliedIndex })
	})
}
