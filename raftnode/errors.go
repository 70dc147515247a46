package raftnode

import (
	"context"

	"github.com/quorate-db/quorate/kv"
)

func withShard(id kv.ServerID, e *kv.Error) *kv.Error {
	e.Shard = id.Shard
	return e
}

// errNotLeader is the answer of a replica that does not lead.
func (r *Replica) errNotLeader() *kv.Error {
	r.host.shared.elections.hurry(&r.turn)
	e := withShard(r.id, kv.Errorf(kv.CodeNotLeader, kv.OutcomeNotApplied, "replica %s does not lead its shard", r.id))
	if leader, ok := r.leader(); ok && leader != r.id {
		e.Leader = leader.Node
	}
	return e
}

// errStopped is the answer of a replica that has no running Raft.
func (r *Replica) errStopped() *kv.Error {
	if cause := r.failure(); cause != nil {
		return withShard(r.id, kv.Errorf(kv.CodeNoReplica, kv.OutcomeNotApplied, "replica %s has failed: %w", r.id, cause))
	}
	return withShard(r.id, kv.Errorf(kv.CodeUnavailable, kv.OutcomeNotApplied, "replica %s is not running", r.id))
}

// errWaited is the answer to a caller whose context ended before anything of its
// request was proposed.
func (r *Replica) errWaited(ctx context.Context, what string) *kv.Error {
	return withShard(r.id, kv.Errorf(kv.CodeTimeout, kv.OutcomeNotApplied, "replica %s: %s: %w", r.id, what, context.Cause(ctx)))
}
