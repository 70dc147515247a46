package sim

import (
	"context"
	"time"

	"github.com/quorate-db/quorate/internal/testing/simnet"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

func init() {
	small := Config{Shards: 1, Groups: 1, ChangeEvery: time.Second}
	scenarios = append(scenarios,
		scenario{"keyspace-under-faults", Config{
			Seed: 1, Nodes: 4, Shards: 2, Groups: 1, Clients: 4, Ops: 700, FaultEvery: 2 * time.Second, ChangeEvery: time.Hour, Sick: true,
		}, keyspaceUnderFaults},
		scenario{"lease-over-an-election-and-an-outage", small, leaseSurvives},
		scenario{"keyspace-recovered-from-a-minority", Config{Nodes: 5, Shards: 1, Groups: 1, ChangeEvery: time.Second}, keyspaceRecovered})
}

// inSpace runs an operation in the keyspace through a node, until it is applied or refused.
func (s *stage) inSpace(n *Node, op *kvpb.Op) (result *kvpb.TxnResult, refused kvpb.Reason) {
	s.expect(eventually(func(ctx context.Context) error {
		written, err := n.server().Router().Txn(ctx, &kvpb.Txn{Keyspace: spaceName, Then: []*kvpb.Op{op}}, nil)
		if result, refused = written.Result, kv.ReasonOf(err); refused == kvpb.Reason_REASON_LEASE_NOT_FOUND {
			return nil
		}
		return err
	}))
	return result, refused
}

func (s *stage) spaceShard() kv.ShardID { return s.spaceMachines()[0].Shard() }

// leaseSurvives: the deadline of a lease passes while it cannot be renewed. Its holder comes back a while
// after the keyspace does, and finds it.
func leaseSurvives(s *stage) {
	const ttl = 10 * time.Second
	s.expect(s.stopAutomaticMoves())
	s.createKeyspace()
	s.inSpace(s.nodes[0], leaseOp(kvpb.OpKind_OP_GRANT, 1, ttl))
	s.inSpace(s.nodes[0], &kvpb.Op{Kind: kvpb.OpKind_OP_PUT, Key: []byte("t/held"), Lease: 1})
	shard := s.spaceShard()
	renew := func(after string) {
		n := s.leaderOf(shard)
		time.Sleep(ttl / 2)
		if _, refused := s.inSpace(n, leaseOp(kvpb.OpKind_OP_RENEW, 1, 0)); refused != 0 {
			s.watch.violation("K5: the lease has not survived %s", after)
		}
	}
	time.Sleep(ttl - 2*time.Second)
	leader := s.leaderOf(shard)
	leader.Crash(simnet.Lost, 0, nil)
	renew("an election")
	for _, n := range s.without(leader) {
		n.Crash(simnet.Lost, 0, nil)
	}
	time.Sleep(6 * ttl)
	for _, n := range s.nodes {
		s.expect(n.Start())
	}
	renew("an outage")
	s.expect(s.await(settleWithin, time.Second, func() string {
		if _, has := s.spaceMachines()[0].Keyspace(); has.Leases > 0 || has.Keys > 0 {
			return "K5: a lease that is not renewed does not end"
		}
		return ""
	}))
}

// keyspaceRecovered: two of three replicas are lost with revisions that the third lacks. None of those
// is used again (K6).
func keyspaceRecovered(s *stage) {
	for _, n := range s.nodes {
		n.Crash(simnet.Lost, 0, nil)
		n.Clock(time.Until(time.Date(2026, 6, 1, 0, 0, 0, 0, time.UTC))) // virtual time begins before kv.RevisionFloor rises
	}
	for _, n := range s.nodes {
		s.expect(n.Start())
	}
	s.createKeyspace()
	s.expect(s.stopAutomaticMoves())
	time.Sleep(30 * time.Second) // for those that have begun
	shard := s.spaceShard()
	leader, followers, _ := s.roles(shard)
	left, lost := followers[0], []*Node{leader, followers[1]}
	put := &kvpb.Op{Kind: kvpb.OpKind_OP_PUT, Key: []byte("t/key")}
	s.inSpace(leader, put)
	time.Sleep(time.Second)
	s.net.Isolate(left.ID(), true)
	var gone *kvpb.TxnResult
	for range 5 {
		gone, _ = s.inSpace(leader, put)
	}
	for _, n := range lost {
		n.Crash(simnet.Lost, 0, nil)
	}
	s.net.SetAll(s.calm())
	time.Sleep(75 * time.Second)
	s.order("the recovery", func(ctx context.Context, _ admin) (kv.Operation, error) {
		return left.server().Control().Recover(ctx, shard, false)
	})
	if after, _ := s.inSpace(left, put); after.GetRevision() <= gone.GetRevision() {
		s.watch.violation("K6: a write after the recovery has revision %d, one before had %d", after.GetRevision(), gone.GetRevision())
	}
}
