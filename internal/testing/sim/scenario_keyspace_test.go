package sim

import (
	"context"
	"fmt"
	"sync"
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
		scenario{"leases-end-under-fences", small, leasesEndUnderFences},
		scenario{"keyspace-keeps-revisions", small, keyspaceKeepsRevisions},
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
	s.expect(eventually(func(ctx context.Context) error {
		resp, _, err := leader.server().Router().ReadKeyspace(ctx, spacePrefix, &kvpb.ReadRequest{Leases: &kvpb.LeaseQuery{Id: 1}}, kv.ReadOptions{})
		if l := resp.GetLeases(); len(l) > 0 && l[0].DeadlineMs-resp.NowMs > ttl.Milliseconds()/2 {
			s.watch.violation("K5: the time of a lease stands still while nothing is written")
		}
		return err
	}))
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

// leasesEndUnderFences: clients write to another shard all the time, fenced by keys of the keyspace. Leases
// end on time, also those of the very keys.
func leasesEndUnderFences(s *stage) {
	const ttl, late = 2 * time.Second, 3 * time.Second
	s.expect(s.stopAutomaticMoves())
	s.createKeyspace()
	time.Sleep(2 * ttl) // a new leader spares leases
	n := s.nodes[0]
	key := func(lease int64, i int) []byte { return fmt.Appendf(nil, "t/%d/%d", lease, i) }
	ctx, stop := context.WithCancel(context.Background())
	var writers sync.WaitGroup
	defer writers.Wait()
	defer stop()
	for i, ttl := range []time.Duration{time.Hour, time.Hour, ttl, ttl} {
		s.inSpace(n, leaseOp(kvpb.OpKind_OP_GRANT, int64(i+1), ttl))
	}
	for i := range 12 {
		lease := int64(1 + i%3)
		fence := &kvpb.Guard{Kind: kvpb.GuardKind_GUARD_EXISTS, Key: key(lease, i), Fence: true}
		s.inSpace(n, &kvpb.Op{Kind: kvpb.OpKind_OP_PUT, Key: fence.Key, Lease: lease})
		writers.Go(func() {
			put := &kvpb.Op{Kind: kvpb.OpKind_OP_PUT, Key: fmt.Appendf(nil, "fenced/%d", i)}
			for ctx.Err() == nil {
				if w, _ := n.server().Router().Txn(ctx, &kvpb.Txn{Guards: []*kvpb.Guard{fence}, Then: []*kvpb.Op{put}}, nil); w.Result.GetStatus() == kvpb.Status_STATUS_CONDITION_FAILED {
					return
				}
				time.Sleep(time.Millisecond)
			}
		})
	}
	revoking, cancel := context.WithTimeout(ctx, late)
	defer cancel()
	if _, err := n.server().Router().Txn(revoking, &kvpb.Txn{Then: []*kvpb.Op{leaseOp(kvpb.OpKind_OP_REVOKE, 2, 0)}}, nil); err != nil {
		s.watch.violation("K5: a lease whose keys are fences cannot be revoked: %v", err)
	}
	s.expect(s.await(ttl+late, 100*time.Millisecond, func() string {
		if _, has := s.spaceMachines()[0].Keyspace(); has.Leases != 1 {
			return fmt.Sprintf("K5: %d leases are left under fences, want one", has.Leases)
		}
		return ""
	}))
}

// keyspaceKeepsRevisions: revisions outlast the history until a client compacts them, or they outgrow their
// share of the quota.
func keyspaceKeepsRevisions(s *stage) {
	s.createKeyspace()
	put := func(times int) {
		for range times {
			s.inSpace(s.nodes[0], &kvpb.Op{Kind: kvpb.OpKind_OP_PUT, Key: []byte("t/key"), Value: make([]byte, 200)})
			time.Sleep(10 * time.Millisecond)
		}
	}
	later := func(what string, ok func(*kvpb.KeyspaceStatus) bool) {
		time.Sleep(2 * time.Minute)
		if _, has := s.spaceMachines()[0].Keyspace(); !ok(has) {
			s.watch.violation("K4: %s: %v", what, has)
		}
	}
	time.Sleep(time.Minute) // until versions follow the clock
	put(10)
	later("revisions were dropped unasked", func(has *kvpb.KeyspaceStatus) bool { return has.CompactedRevision == 0 })
	s.inSpace(s.nodes[0], &kvpb.Op{Kind: kvpb.OpKind_OP_COMPACT, Key: spacePrefix, Revision: 9})
	later("compacting does not free just the older revisions", func(has *kvpb.KeyspaceStatus) bool {
		return has.CompactedRevision == 9 && has.RetainedBytes < 6*has.LiveBytes
	})
	put(60)
	later("the history does not fill its share", func(has *kvpb.KeyspaceStatus) bool {
		return has.RetainedBytes > spaceQuota/16 && has.RetainedBytes < spaceQuota/4
	})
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
