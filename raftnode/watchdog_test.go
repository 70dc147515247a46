package raftnode

import (
	"strings"
	"testing"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/peer"
)

// hang blocks Apply until release is called.
func (m *testMachine) hang() (release func()) {
	hold := make(chan struct{})
	m.mu.Lock()
	defer m.mu.Unlock()
	m.hold = hold
	return func() { close(hold) }
}

func TestLeaderThatCommitsNothingIsReplaced(t *testing.T) {
	for name, block := range map[string]func(*testCluster, *Replica) (release func()){
		"machine": func(_ *testCluster, l *Replica) func() { return machineOf(l).hang() },
		"proposer": func(_ *testCluster, l *Replica) func() {
			l.proposer.turn <- struct{}{}
			return func() { <-l.proposer.turn }
		},
		"link that loses large messages": func(c *testCluster, l *Replica) func() {
			c.net.SetFilter(func(from, _ kv.NodeID, _ peer.Method, req []byte) bool { return from != l.id.Node || len(req) < 1000 })
			return func() { c.net.SetFilter(nil) }
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, 3, func(c *testCluster) {
				l := c.leader()
				defer block(c, l)()
				began := time.Now()
				if err := put(l, "k", strings.Repeat("v", 2000), time.Minute); err == nil {
					t.Fatal("the blocked leader has committed a write")
				}
				c.mustPut(c.leader(l.id.Node), "k", "v")
				if took := time.Since(began); took > 3*time.Second {
					t.Errorf("writes resumed after %s", took)
				}
			})
		})
	}
}

func TestEntryThatIsSlowEverywhereCausesNoElection(t *testing.T) {
	bubble(t, 3, func(c *testCluster) {
		l := c.leader()
		c.converged()
		term := l.Status().Term
		for id := range c.nodes {
			time.AfterFunc(8*time.Second, machineOf(c.replica(id)).hang())
		}
		c.mustPut(l, "k", "v")
		if now := c.leader().Status().Term; now != term {
			t.Errorf("the term went from %d to %d", term, now)
		}
	})
}

func TestStuckFollowerRefusesLeadership(t *testing.T) {
	bubble(t, 3, func(c *testCluster) {
		l, stuck, _ := c.roles()
		defer machineOf(c.replica(stuck)).hang()()
		c.mustPut(l, "k", "v")
		pause(3 * time.Second)
		if err := l.Transfer(c.t.Context(), c.replica(stuck).id); err == nil {
			t.Error("leadership went to a replica that applies nothing")
		}
	})
}
