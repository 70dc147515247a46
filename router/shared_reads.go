package router

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/quorate-db/quorate/internal/admission"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/router/routerpb"
)

const (
	// shareFrom is how many linearizable reads a node must be forwarding at once before followers get a part.
	shareFrom = 8
	// shareRun is how many reads of a shard go to one replica in a row, so that they share a system call and a
	// read index.
	shareRun = 64
	// shareDetourMax is by how much a follower may be more than twice as far away as the leader. Round trips
	// to busy nodes vary that much.
	shareDetourMax = 20 * time.Millisecond
	// shareRest is how long a follower gets no reads of a shard after it has failed one.
	shareRest = 3 * time.Second
)

// sharedReads spreads the linearizable reads that a busy node forwards over all voters of their shards.
// Otherwise the leader would serve nearly all reads of a large cluster. The zero value is ready.
type sharedReads struct {
	running atomic.Int32
	turns   [256]atomic.Uint32 // by shard; collisions do no harm
	resting set[kv.ServerID]
}

// follower returns the follower whose turn it is, 0 if the leader should serve the read.
func (s *sharedReads) follower(r *Router, d *kvpb.ShardDescriptor, leader kv.NodeID) kv.NodeID {
	if s.running.Load() < shareFrom || r.level() < kv.Level5 || len(d.Replicas) == 0 {
		return 0
	}
	run := uint64(s.turns[d.Shard%uint64(len(s.turns))].Add(1) / shareRun)
	turn, n := run+uint64(r.self), uint64(len(d.Replicas))
	replica := d.Replicas[turn%n]
	if round := turn / n; kv.NodeID(replica.Node) == leader && round%2 == 1 && n > 1 {
		// The leader passes on every other turn, because all reads wait for its indexes.
		replica = d.Replicas[(turn+1+round/2%(n-1))%n]
	}
	node := kv.NodeID(replica.Node)
	if node == leader || node == r.self || replica.Role == kvpb.ReplicaRole_ROLE_NONVOTER {
		return 0
	}
	trip, answers := r.roundTrip(node)
	direct, _ := r.roundTrip(leader)
	silent := trip > 0 && !answers // a node that has just joined has measured nothing yet
	if silent || trip > 2*direct+shareDetourMax || s.resting.has(kv.ServerID{Node: node, Shard: kv.ShardID(d.Shard)}) {
		return 0
	}
	return node
}

// read has a follower serve the first attempt of a read, if it is a follower's turn. It returns node 0 if the
// leader should serve it.
func (s *sharedReads) read(ctx context.Context, a *attempts, leader kv.NodeID, req *kvpb.ReadRequest) (*kvpb.ReadResponse, kv.NodeID) {
	if a.tries > 0 || len(req.Gets) == 0 && req.Scan == nil { // callers of an empty read look for the leader
		return nil, 0
	}
	r, d := a.r, a.desc
	node := s.follower(r, d, leader)
	if node == 0 {
		return nil, 0
	}
	wait := r.timing.Attempt/2 + 3*r.farthest(d)
	if deadline, ok := ctx.Deadline(); ok {
		wait = min(wait, time.Until(deadline)/2) // leave time for the leader
	}
	resp, err := r.forwardRead(ctx, node, &routerpb.ForwardRead{Shard: d.Shard, Linearizable: true, AnyReplica: true, Request: req}, wait)
	switch code := kv.CodeOf(err); {
	case err == nil && resp.Status != kvpb.Status_STATUS_CORRUPT:
		a.asked = 0
		return resp, node
	case code == kv.CodeOverloaded:
		r.queue.Lacks(admission.LackPeers)
	case code != kv.CodeTooLarge && ctx.Err() == nil:
		failed := kv.ServerID{Node: node, Shard: kv.ShardID(d.Shard)}
		s.resting.during(&r.background, failed, shareRest, func(ctx context.Context) { <-ctx.Done() })
	}
	return nil, 0
}

// serve serves such a read from this node's replica. It waits as long as the sender does: a leader that is
// late with an index has no time for the read either.
func (*sharedReads) serve(ctx context.Context, r *Router, msg *routerpb.ForwardRead) (*kvpb.ReadResponse, error) {
	shard := kv.ShardID(msg.Shard)
	if r.localLeader(shard) == 0 {
		return nil, kv.Errorf(kv.CodeUnavailable, kv.OutcomeNone, "node %s follows no leader of shard %s", r.self, shard)
	}
	return r.readHere(ctx, shard, msg.Request)
}
