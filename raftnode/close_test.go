package raftnode

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/quorate-db/quorate/internal/testing/simnet"
	"github.com/quorate-db/quorate/kv"
)

// TestCloseThrough closes an idle shard without an entry, and a version above the ceiling with one.
// Later versions are greater, also those of another leader.
func TestCloseThrough(t *testing.T) {
	bubble(t, 3, func(c *testCluster) {
		l := c.leader()
		c.mustPut(l, "a", "1")
		closeThrough := func(l *Replica, ahead time.Duration) kv.Version {
			t.Helper()
			ctx, cancel := within(5 * time.Second)
			defer cancel()
			through := machineOf(l).Applied().LastVersion + kv.VersionAt(ahead.Milliseconds())
			if _, err := l.CloseThrough(ctx, through, []byte("x=y")); err != nil {
				t.Fatal(err)
			}
			return through
		}
		above := func(l *Replica, closed kv.Version) {
			t.Helper()
			c.mustPut(l, "a", "2")
			if last := machineOf(l).Applied().LastVersion; last <= closed {
				t.Errorf("version %d was written after %d was closed", last, closed)
			}
		}
		before := machineOf(l).Applied().Index
		for range 3 {
			closed := closeThrough(l, 20*time.Millisecond)
			if index := machineOf(l).Applied().Index; index != before {
				t.Errorf("closing an idle shard took %d entries", index-before)
			}
			above(l, closed)
			before = machineOf(l).Applied().Index
		}
		closed := closeThrough(l, time.Minute)
		if machineOf(l).get("x") != "y" {
			t.Error("a version above the ceiling was closed without an entry")
		}
		above(l, closed)

		closed = closeThrough(l, 100*time.Millisecond)
		c.down(l.id.Node)
		above(c.leader(l.id.Node), closed)
	})
}

// TestCloseAfterEntriesInFlight: an entry in flight may use the version that is to be closed, so it is
// applied first.
func TestCloseAfterEntriesInFlight(t *testing.T) {
	bubble(t, 3, func(c *testCluster) {
		l := c.leader()
		c.mustPut(l, "a", "1")
		c.net.SetAll(simnet.Link{DelayMin: 50 * time.Millisecond, DelayMax: 50 * time.Millisecond})
		go func() { _ = put(l, "a", "2", 5*time.Second) }()
		pause(10 * time.Millisecond)
		ctx, cancel := within(5 * time.Second)
		defer cancel()
		large := "x=" + strings.Repeat("y", pipelineBytesMin) // a small one would wait for the entry anyway
		if _, err := l.CloseThrough(ctx, kv.VersionAt(l.NowMs()), []byte(large)); err != nil {
			t.Fatal(err)
		}
		if machineOf(l).get("a") != "2" {
			t.Error("a version was closed before an entry that uses it was applied")
		}
	})
}

// TestFormerLeaderClosesNothing: a leader that was paused has applied entries of its successor. The
// ceiling that it sees is not its own.
func TestFormerLeaderClosesNothing(t *testing.T) {
	bubble(t, 3, func(c *testCluster) {
		l := c.leader()
		c.mustPut(l, "a", "1")
		g := &group{term: machineOf(l).Applied().Term}
		to := l.id.Node%3 + 1
		c.eventually("another leader", func(ctx context.Context, leader *Replica) error {
			if leader.id.Node == to {
				return nil
			}
			return errors.Join(leader.Transfer(ctx, c.replica(to).id), errors.New("not yet"))
		})
		c.mustPut(c.leader(), "a", "2")
		c.converged()
		closes := func() bool {
			p := &proposal{closes: true, after: machineOf(l).Applied().LastVersion + 1, answer: make(chan proposed, 1)}
			g.members = []*proposal{p}
			l.proposer.answerClosed(g)
			return len(p.answer) == 1
		}
		if closes() {
			t.Error("a former leader closes a version that the present one may use")
		}
		if g.term = machineOf(l).Applied().Term; !closes() {
			t.Error("the test does not show what the term is for")
		}
	})
}

// TestProposeLast: an entry without commands comes first, which lifts the machine's last version to the
// ceiling.
func TestProposeLast(t *testing.T) {
	bubble(t, 3, func(c *testCluster) {
		l := c.leader()
		c.mustPut(l, "a", "1")
		ctx, cancel := within(5 * time.Second)
		defer cancel()
		closed := machineOf(l).Applied().LastVersion + kv.VersionAt(100)
		if _, err := l.CloseThrough(ctx, closed, []byte("x=y")); err != nil {
			t.Fatal(err)
		}
		before := machineOf(l).Applied()
		if _, err := l.ProposeLast(ctx, []byte("f=1")); err != nil {
			t.Fatal(err)
		}
		if after := machineOf(l).Applied(); after.Index != before.Index+2 || before.Ceiling < closed {
			t.Errorf("%+v, then %+v: want an entry that lifts the last version above %d, and the command", before, after, closed)
		}
	})
}
