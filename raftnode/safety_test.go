package raftnode

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/internal/adapter"
	"github.com/quorate-db/quorate/raftnode/internal/wire"
	"github.com/quorate-db/quorate/raftnode/peer"
)

// An empty replica votes at most once in a term, even after a crash, and never starts an election.
func TestEmptyReplicaVotesAndDoesNotStand(t *testing.T) {
	bubble(t, 1, func(c *testCluster) {
		c.leader()
		c.up(2)
		c.create(2, testShard, 1, nil)
		pause(100 * time.Millisecond)
		two := c.replica(2).id
		ask := func(from kv.ServerID, m peer.Method, b wire.Ballot) (granted bool, err error) {
			ctx, cancel := within(time.Second)
			defer cancel()
			data, err := peer.Call(ctx, c.nodes[1].mesh, 2, m, wire.EncodeBallot(wire.Envelope{From: from, To: two}, b))
			if err == nil {
				_, granted, err = wire.DecodeVote(data)
			}
			return granted, err
		}
		expect := func(what string, want bool, from kv.ServerID, m peer.Method, term uint64) {
			t.Helper()
			if granted, err := ask(from, m, wire.Ballot{Term: term, LastIndex: 99, LastTerm: 40}); err != nil || granted != want {
				t.Errorf("%s: granted %t, %v", what, granted, err)
			}
		}
		one := kv.ServerID{Node: 1, Shard: testShard, Incarnation: 1}
		other := kv.ServerID{Node: 1, Shard: testShard, Incarnation: 2}
		if _, err := ask(one, peer.MethodTimeoutNow, wire.Ballot{}); err == nil {
			t.Error("it accepted a request to start an election")
		}
		c.replica(2).Stand()
		pause(10 * time.Second)
		if s := c.replica(2).Status(); s.Term != 0 || s.Role == kv.RoleCandidate {
			t.Fatalf("it is a candidate: %+v", s)
		}
		expect("a pre-vote", true, one, peer.MethodPreVote, 50)
		expect("a vote", true, one, peer.MethodRequestVote, 50)
		expect("another candidate in the same term", false, other, peer.MethodRequestVote, 50)
		c.down(2)
		c.up(2)
		pause(100 * time.Millisecond)
		expect("another candidate after a crash", false, other, peer.MethodRequestVote, 50)
		expect("another candidate in a later term", true, other, peer.MethodRequestVote, 51)
	})
}

func TestPromoteWaitsForTheLearner(t *testing.T) {
	bubble(t, 1, func(c *testCluster) {
		c.up(2)
		l := c.leader()
		two := kv.ServerID{Node: 2, Shard: testShard, Incarnation: 1}
		c.eventually("added", func(ctx context.Context, l *Replica) error { return l.AddNonvoter(ctx, two) })
		c.create(2, testShard, 1, nil)
		c.until("follows", 10*time.Second, func() bool { return c.replica(2).machine.Applied().Index >= l.machine.Applied().Index })
		// Its machine stops; Raft continues.
		hold := make(chan struct{})
		m := machineOf(c.replica(2))
		m.mu.Lock()
		m.hold = hold
		m.mu.Unlock()
		for i := range promoteLagMax + 10 {
			c.mustPut(l, "k", fmt.Sprint(i))
		}
		pause(2 * time.Second)
		ctx, cancel := within(time.Second)
		defer cancel()
		if err := l.Promote(ctx, two); kv.CodeOf(err) != kv.CodeUnavailable {
			t.Fatalf("a lagging learner was promoted: %v", err)
		}
		m.mu.Lock()
		m.hold = nil
		m.mu.Unlock()
		close(hold)
		c.eventually("promoted", func(ctx context.Context, l *Replica) error { return l.Promote(ctx, two) })
		c.converged()
	})
}

// The log after a crash, and how start repairs it for a state at index 10 of term 3.
func TestLogIsReconciledWithTheState(t *testing.T) {
	for _, tc := range []struct {
		name        string
		first, last uint64
		term        uint64 // of entry 10
		kept        bool
		fails       bool
	}{
		{name: "empty"},
		{name: "goes on", first: 5, last: 12, term: 3, kept: true},
		{name: "ends with the state", first: 1, last: 10, term: 3, kept: true},
		{name: "begins after it", first: 11, last: 12, kept: true},
		{name: "ends before it", first: 1, last: 9},
		{name: "contradicts it", first: 5, last: 12, term: 2},
		{name: "begins too late", first: 12, last: 13, fails: true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			bubble(t, 1, func(c *testCluster) {
				c.leader()
				id := c.replica(1).id
				c.down(1)
				n := c.nodes[1]
				m := newTestMachine(n.disks[testShard])
				m.state.Applied = kv.Applied{Index: 10, Term: 3, Config: EncodeMembers(c.members(testShard, 1)), ConfigIndex: 1}
				if err := m.Flush(); err != nil {
					t.Fatal(err)
				}
				log := n.logs.store(id)
				last, _ := log.LastIndex()
				if err := log.DeleteRange(1, last); err != nil {
					t.Fatal(err)
				}
				for i := tc.first; i <= tc.last && i > 0; i++ {
					term := uint64(4)
					switch {
					case i < 10:
						term = 2
					case i == 10:
						term = tc.term
					}
					if err := log.StoreLog(&raft.Log{Index: i, Term: term, Type: raft.LogNoop}); err != nil {
						t.Fatal(err)
					}
				}
				if err := log.SetUint64(adapter.KeyCurrentTerm, 4); err != nil {
					t.Fatal(err)
				}
				n.mesh = nil
				c.up(1)
				pause(time.Millisecond)
				r := c.replica(1)
				if failed := r.Status().Failure != ""; failed != tc.fails {
					t.Fatalf("failure %q", r.Status().Failure)
				}
				first, _ := log.FirstIndex()
				if kept := first == tc.first; !tc.fails && tc.first > 0 && kept != tc.kept {
					t.Fatalf("the log begins at %d", first)
				}
				if !tc.fails {
					c.mustPut(c.leader(), "a", "b")
				}
			})
		})
	}
}

// A snapshot that was damaged in transit is discarded.
func TestDamagedChunksAreRefused(t *testing.T) {
	bubble(t, 1, func(c *testCluster) {
		c.leader()
		c.up(2)
		c.create(2, testShard, 1, nil)
		pause(100 * time.Millisecond)
		two := c.replica(2)
		m := newTestMachine(nil)
		m.state.Applied = kv.Applied{Index: 5, Term: 1, Config: EncodeMembers(c.members(testShard, 1)), ConfigIndex: 1}
		image, err := m.Image()
		if err != nil {
			t.Fatal(err)
		}
		var whole sliceWriter
		if _, err := image.WriteTo(&whole); err != nil {
			t.Fatal(err)
		}
		data := whole[:min(len(whole), snapshotChunkBytes)]
		sum := castagnoli()
		_, _ = sum.Write(data)
		send := func(change func(*chunk)) (chunkAnswer, error) {
			ck := chunk{term: 1, stream: 7, index: 5, lastTerm: 1, last: true, sum: sum.Sum32(), data: data}
			change(&ck)
			ctx, cancel := within(time.Second)
			defer cancel()
			resp, err := peer.Call(ctx, c.nodes[1].mesh, 2, peer.MethodSnapshotChunk, ck.encode(wire.Envelope{From: c.replica(1).id, To: two.id}))
			if err != nil {
				return chunkAnswer{}, err
			}
			return decodeChunkAnswer(resp)
		}
		if _, err := send(func(c *chunk) { c.sum++ }); kv.CodeOf(err) != kv.CodeCorrupt {
			t.Fatalf("wrong checksum: %v", err)
		}
		if _, err := send(func(c *chunk) { c.offset, c.stream = 9, 8 }); kv.CodeOf(err) != kv.CodeConflict {
			t.Fatalf("without the first chunk: %v", err)
		}
		pause(time.Second)
		// The snapshot is valid, but its index differs from the announced one.
		if a, err := send(func(c *chunk) { c.index, c.stream = 6, 9 }); err != nil || a.status != chunkInstalling {
			t.Fatalf("got %+v, %v", a, err)
		}
		c.until("given up", time.Second, func() bool { return machineOf(two).countStaged(0) == 0 })
		pause(time.Second)
		if s := two.Status(); s.Failure != "" || s.AppliedIndex != 0 || machineOf(two).Applied().Index != 0 {
			t.Fatalf("it was installed, or has failed: %+v", s)
		}
	})
}

type sliceWriter []byte

func (w *sliceWriter) Write(p []byte) (int, error) {
	*w = append(*w, p...)
	return len(p), nil
}
