package raftnode

import (
	"bytes"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/internal/adapter"
	"github.com/quorate-db/quorate/raftnode/internal/wire"
	"github.com/quorate-db/quorate/raftnode/peer"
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

// serverOn returns the id of the test shard's replica on a node.
func serverOn(node kv.NodeID) kv.ServerID {
	return kv.ServerID{Node: node, Shard: testShard, Incarnation: 1}
}

// Node 1 has won a term with the vote of node 3, and has written no entry. Node 3 has forgotten that, and
// must not give the same term to node 2.
func TestRestoredNodeDoesNotVoteTwice(t *testing.T) {
	bubble(t, 3, func(c *testCluster) {
		c.lead(c.replica(1))
		c.mustPut(c.replica(1), "key", "value")
		c.converged()
		won := c.replica(1).Status().Term + 1
		c.net.SetFilter(func(_, _ kv.NodeID, m peer.Method, _ []byte) bool {
			return m == peer.MethodLogEnd || m == peer.MethodTerms
		})
		c.down(1)
		c.down(3)
		if err := c.nodes[1].logs.store(serverOn(1)).SetUint64(adapter.KeyCurrentTerm, won); err != nil {
			t.Fatal(err)
		}
		c.up(1)
		c.up(3)
		c.nodes[3].host.Doubt()
		c.until("the doubt ends", time.Minute, func() bool { return !c.nodes[3].host.Doubting() })

		granted := func(term uint64) bool {
			end, _ := c.replica(2).store.logEnd()
			b := wire.Ballot{Term: term, LastIndex: end.index, LastTerm: end.term, Transfer: true}
			resp, err := peer.Call(c.t.Context(), c.nodes[2].mesh, 3, peer.MethodRequestVote, wire.EncodeBallot(wire.Envelope{From: serverOn(2), To: serverOn(3)}, b))
			_, granted, _ := wire.DecodeVote(resp)
			return err == nil && granted
		}
		c.net.SetFilter(func(from, to kv.NodeID, m peer.Method, _ []byte) bool {
			return m == peer.MethodRequestVote && from != 1 && to != 1
		})
		for _, when := range []string{"at first", "after a restart"} {
			if granted(won) {
				t.Fatalf("%s, it votes again in term %d", when, won)
			}
			c.down(3)
			c.up(3)
			pause(10 * time.Millisecond)
		}
		if !granted(won + 1) {
			t.Error("it does not vote in the next term")
		}
	})
}

// A leader is put back with its memory, and proposes an entry under an index and term that the others have
// with other content. It must drop its own.
func TestResumedLeaderDropsItsEntries(t *testing.T) {
	bubble(t, 3, func(c *testCluster) {
		resumed := c.replica(1)
		c.lead(resumed)
		c.mustPut(resumed, "key", "old")
		c.converged()
		c.net.Isolate(1, true)
		c.down(2)
		c.down(3)
		_ = put(resumed, "key", "forked", 100*time.Millisecond) // is never committed
		var own raft.Log
		if err := resumed.store.GetLog(resumed.Status().LastIndex, &own); err != nil {
			t.Fatal(err)
		}
		own.Data = bytes.Replace(own.Data, []byte("forked"), []byte("agreed"), 1)
		for _, id := range []kv.NodeID{2, 3} {
			if err := c.nodes[id].logs.store(serverOn(id)).StoreLog(&own); err != nil {
				t.Fatal(err)
			}
			c.up(id)
		}
		c.nodes[1].host.Doubt()
		c.net.Isolate(1, false)
		c.until("the doubt ends", time.Minute, func() bool { return !c.nodes[1].host.Doubting() })
		var got raft.Log
		if err := resumed.store.GetLog(own.Index, &got); err != nil || !bytes.Equal(got.Data, own.Data) {
			t.Errorf("entry %d is %q, %v", own.Index, got.Data, err)
		}
	})
}
