package raftnode

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/quorate-db/quorate/internal/testing/simnet"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/peer"
)

func TestLagIsCloseToTheAgeOfTheFirstMissingEntry(t *testing.T) {
	const entries, apart = 100_000, 30 * time.Millisecond
	var m lagMeter
	now, id := time.Now(), kv.ServerID{Node: 2}
	for i := range uint64(entries) {
		m.committed(i+1, now)
		now = now.Add(apart)
	}
	for _, missing := range []uint64{90_000, 5000, 300, 66, 10, 1, 0} {
		m.confirm(id, 1, entries-missing)
		got, want := m.lags([]kv.ServerID{id}, 1, now)[id], time.Duration(missing)*apart
		if got < want || got > want*4/3+commitsApart {
			t.Errorf("lag %s, want about %s", got, want)
		}
	}
	m.lags([]kv.ServerID{id}, 2, now)
	if got := m.lags([]kv.ServerID{id}, 2, now.Add(time.Minute))[id]; got != time.Minute {
		t.Errorf("a minute into a term without a response: %s", got)
	}
}

func TestIdleAndDistantFollowersDoNotLag(t *testing.T) {
	bubble(t, 3, func(c *testCluster) {
		l := c.leader()
		far := l.others()[0]
		c.net.SetLink(l.id.Node, far.Node, simnet.Link{DelayMin: 200 * time.Millisecond})
		c.net.SetLink(far.Node, l.id.Node, simnet.Link{DelayMin: 200 * time.Millisecond})
		pause(time.Minute)
		if lags := l.Status().Lags; len(lags) != 2 || lags[far] != 0 {
			t.Errorf("idle: %v", lags)
		}
		for range 300 {
			c.mustPut(l, "k", "v")
			pause(20 * time.Millisecond)
			if lag := l.Status().Lags[far]; lag == 0 || lag > kv.ReplicaLagMax {
				t.Fatalf("under load: %s", lag)
			}
		}
	})
}

func TestLeaderDoesNotCountOnAFollowerThatLacksOneOldEntry(t *testing.T) {
	bubble(t, 3, func(c *testCluster) {
		l := c.leader()
		c.converged()
		slow, well := l.others()[0], l.others()[1]
		c.net.SetFilter(func(_, to kv.NodeID, _ peer.Method, req []byte) bool { return to != slow.Node || len(req) < 5000 })
		c.mustPut(l, "k", strings.Repeat("v", 10_000))
		pause(10 * time.Second)
		if lags := l.Status().Lags; lags[slow].Round(time.Second) != 10*time.Second || lags[well] != 0 {
			t.Errorf("lags %v", lags)
		}
		ctx, cancel := within(5 * time.Second)
		defer cancel()
		if err := l.Remove(ctx, well); kv.CodeOf(err) != kv.CodeUnavailable {
			t.Fatalf("removing the only current follower: %v", err)
		}
		c.net.SetFilter(nil)
		c.eventually("removed", func(ctx context.Context, l *Replica) error { return l.Remove(ctx, well) })
	})
}
