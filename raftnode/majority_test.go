package raftnode

import (
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/peer"
)

// After a restart, a leader may have applied less than a voter, until it commits an entry of its own term.
func TestNewLeaderIsNotBlamedForWhatItCannotCommitYet(t *testing.T) {
	bubble(t, 3, func(c *testCluster) {
		l, _, _ := c.roles()
		c.mustPut(l, "k", "v")
		s := standstill{term: l.Status().Term, applied: l.machine.Applied().Index}
		var ahead voterAnswer
		ahead.term, ahead.last, ahead.applied = s.term, s.applied+1, s.applied+1
		if s.causedBy(l, l.inst.Load(), []voterAnswer{ahead}) {
			t.Error("the leader is blamed, although it replicates and has applied all that it knows to be committed")
		}
	})
}

func TestStalledLeaderAsksTheFollowerThatCanWin(t *testing.T) {
	bubble(t, 3, func(c *testCluster) {
		l, behind, current := c.roles()
		c.net.Isolate(behind, true)
		c.mustPut(l, "k", "v")
		var asked atomic.Int32
		c.net.SetFilter(func(_, to kv.NodeID, m peer.Method, _ []byte) bool {
			if m == peer.MethodTimeoutNow && to == current {
				asked.Add(1)
			}
			return m != peer.MethodTimeoutNow
		})
		for range 20 {
			l.askFollowerToStand()
		}
		c.until("20 requests for the follower with the whole log", time.Second, func() bool { return asked.Load() == 20 })
	})
}

// A leader that receives nothing steps down. Its pre-vote tells the followers, who need not excuse its silence.
func TestFollowersStopWaitingForALeaderThatStands(t *testing.T) {
	bubbleWith(t, 3, Durable, late, func(c *testCluster) {
		l, one, other := c.roles()
		c.converged()
		c.net.Cut(one, l.id.Node, true)
		c.net.Cut(other, l.id.Node, true)
		c.until("the leader stands", 20*time.Second, func() bool { return l.inst.Load().Role() == kv.RoleCandidate })
		pause(50 * time.Millisecond)
		follower := c.replica(one)
		if leader, left := leaderTimeout(follower, follower.inst.Load()); leader == l.id && left > 0 {
			t.Errorf("the follower waits for another %s", left)
		}
	})
}

// justStarted gives a node the timing of a release. It knows no members yet, so it has measured no round trips.
func justStarted(o *Options) {
	o.Timing.Commit = 500 * time.Millisecond
	o.Mesh = peer.NewRelay(o.Mesh.(peer.Port), func() []kv.NodeID { return nil }, slog.New(slog.DiscardHandler))
}

func TestSplitVoteEndsBeforeDistancesAreKnown(t *testing.T) {
	bubbleWith(t, 3, Durable, justStarted, func(c *testCluster) {
		l, one, other := c.roles()
		c.mustPut(l, "k", "v")
		c.converged()
		c.net.Isolate(l.id.Node, true)
		c.net.SetZone(one, "far")
		c.net.SetZonesApart(100 * time.Millisecond)
		c.replica(one).Stand()
		c.replica(other).Stand()
		c.until("a leader before the election timeout", time.Second, func() bool {
			return c.replica(one).Status().LeaderReady || c.replica(other).Status().LeaderReady
		})
	})
}

func TestIdleLeaderKeepsItsOfficeWithOneDistantFollower(t *testing.T) {
	bubbleWith(t, 3, Durable, justStarted, func(c *testCluster) {
		l, far, near := c.roles()
		c.net.SetZone(far, "far")
		c.net.SetZonesApart(peer.RoundTripMax)
		c.down(near)
		term := l.Status().Term
		for round := range 200 {
			c.mustPut(l, "k", "v")
			pause(5*time.Second + 37*time.Millisecond)
			if s := l.Status(); !s.LeaderReady || s.Term != term {
				t.Fatalf("round %d: the leader has stepped down", round)
			}
		}
	})
}

// One follower is in a later term but cannot win, and the leader's main loop waits for its disk.
func TestSupersededLeaderStopsItsHeartbeats(t *testing.T) {
	bubbleWith(t, 3, Durable, func(o *Options) { o.Timing.WriteDeadline = time.Minute }, func(c *testCluster) {
		l, one, other := c.roles()
		c.converged()
		c.net.SetFilter(func(_, _ kv.NodeID, m peer.Method, _ []byte) bool {
			return m != peer.MethodRequestVote && m != peer.MethodPreVote && m != peer.MethodTimeoutNow
		})
		defer c.nodes[l.id.Node].logs.store(l.id).hang()()
		_ = put(l, "k", "v", 50*time.Millisecond)
		go func() { // the second write blocks the main loop
			_ = l.inst.Load().AddNonvoter(c.members(testShard, 4)[3].ID, time.Second)
		}()
		pause(50 * time.Millisecond)
		c.replica(one).Stand()
		pause(4 * time.Second)
		if heard, _ := c.replica(other).inst.Load().LastContact(); time.Since(heard) < 2*time.Second {
			t.Errorf("the other follower has heard from the leader %s ago", time.Since(heard))
		}
	})
}
