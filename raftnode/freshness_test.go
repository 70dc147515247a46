package raftnode

import (
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/quorate-db/quorate/internal/testing/simnet"
	"github.com/quorate-db/quorate/kv"
)

// A replica that claims to hold everything acknowledged longer ago than a bound must do so, even
// if messages to it were delayed: a link stalls in one or both directions for longer than the
// bound, then everything arrives at once.
func TestRecentStateIsRecent(t *testing.T) {
	const bound = time.Second
	bubble(t, 3, func(c *testCluster) {
		c.net.SetAll(simnet.Link{DelayMin: time.Millisecond, DelayMax: 20 * time.Millisecond})
		l := c.leader()
		follower := c.replica(1 + l.id.Node%3)
		c.mustPut(l, "n", "0")
		var acked []time.Time // by value
		acked = append(acked, time.Now())
		served, waited := 0, 0
		run := func(d time.Duration) {
			for end := time.Now().Add(d); time.Now().Before(end); pause(10 * time.Millisecond) {
				if put(l, "n", strconv.Itoa(len(acked)), 5*time.Second) != nil {
					t.Fatal("the leader has lost its majority")
				}
				acked = append(acked, time.Now())
				called := time.Now()
				ctx, cancel := within(100 * time.Millisecond)
				err := follower.AwaitRecent(ctx, bound)
				cancel()
				if err != nil {
					waited++
					continue
				}
				served++
				has, _ := strconv.Atoi(machineOf(follower).get("n"))
				if has+1 < len(acked) && called.Sub(acked[has+1]) > bound {
					t.Fatalf("a read with a bound of %s misses a write that was acknowledged %s ago", bound, called.Sub(acked[has+1]))
				}
			}
		}
		run(3 * time.Second)
		if waited > served {
			t.Errorf("%d of %d reads were refused although the leader was reachable", waited, served+waited)
		}
		for round, ways := range [][][2]kv.NodeID{
			{{l.id.Node, follower.id.Node}},
			{{follower.id.Node, l.id.Node}},
			{{l.id.Node, follower.id.Node}, {follower.id.Node, l.id.Node}},
		} {
			before := waited
			for _, way := range ways {
				c.net.Stall(way[0], way[1], true)
			}
			run(time.Duration(4+round) * time.Second)
			if waited == before {
				t.Errorf("round %d: nothing was refused", round)
			}
			for _, way := range ways {
				c.net.Stall(way[0], way[1], false)
			}
			before = served
			run(5 * time.Second)
			if served == before {
				t.Errorf("round %d: nothing was served after the link was restored", round)
			}
		}
	})
}

// A replica that returns has not caught up before it has what was acknowledged while its node was
// down, even if it knows its leader and has applied all that it knows to be committed.
func TestCatchUpAfterARestart(t *testing.T) {
	bubble(t, 3, func(c *testCluster) {
		l := c.leader()
		id := 1 + l.id.Node%3
		c.mustPut(l, "a", "1")
		c.down(id)
		c.mustPut(l, "a", "2")
		c.net.Stall(l.id.Node, id, true)
		c.up(id)
		ctx, cancel := within(time.Second)
		defer cancel()
		if err := c.replica(id).CatchUp(ctx); err == nil {
			t.Error("caught up without its leader")
		}
		c.net.Stall(l.id.Node, id, false)
		ctx, cancel = within(20 * time.Second)
		defer cancel()
		if err := c.replica(id).CatchUp(ctx); err != nil {
			t.Fatal(err)
		}
		if got := machineOf(c.replica(id)).get("a"); got != "2" {
			t.Errorf("caught up with a = %q, want 2", got)
		}
	})
}

// A leader that was paused may have been replaced, so it must confirm its state like any other
// replica. A leader without a majority serves only until the bound has passed.
func TestRecentStateOfALeader(t *testing.T) {
	bubble(t, 3, func(c *testCluster) {
		l := c.leader()
		c.mustPut(l, "k", "old")
		recent := func(bound time.Duration) error {
			ctx, cancel := within(50 * time.Millisecond)
			defer cancel()
			return l.AwaitRecent(ctx, bound)
		}
		if err := recent(time.Minute); err != nil {
			t.Fatal(err)
		}
		c.net.Isolate(l.id.Node, true)
		for i := range 59 {
			if err := recent(time.Minute); err != nil {
				t.Fatalf("after %d s: %v", i, err)
			}
			pause(time.Second)
		}
		pause(2 * time.Second)
		if recent(time.Minute) == nil {
			t.Fatal("served a read that may be older than the bound")
		}
		c.mustPut(c.leader(l.id.Node), "k", "new")
		c.net.Isolate(l.id.Node, false)
		c.until("it serves again", time.Minute, func() bool { return recent(time.Second) == nil })
		if got := machineOf(l).get("k"); got != "new" {
			t.Fatal(fmt.Sprint("it serves ", got))
		}
	})
}
