package router

import (
	"context"
	"time"

	"github.com/quorate-db/quorate/internal/timing"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// floodedLeaderWait is added while this node is flooded. The leader probably is too, and if it is late with an
// index, it has no time for the reads of its followers.
const floodedLeaderWait = 1500 * time.Millisecond

// readFollower serves a linearizable read from this node's replica if that follows a leader. The
// leader is only asked for an index, once for all reads that wait, which costs less than its answer
// to each. readFollower reports false if the leader should serve the read.
func (r *Router) readFollower(ctx context.Context, d *kvpb.ShardDescriptor, req *kvpb.ReadRequest) (*kvpb.ReadResponse, bool) {
	shard := kv.ShardID(d.Shard)
	if leader, known := r.local.Leader(shard); !known || leader == r.self || r.leaders.lagging.has(shard) {
		return nil, false
	}
	wait := r.timing.LeaderPoll + 3*r.farthest(d) // the round under way, this read's, and the leader's
	wait += timing.WaitsPerRead * r.delay()
	if r.queue.Crowded() {
		wait += floodedLeaderWait
	}
	if deadline, ok := ctx.Deadline(); ok {
		wait = min(wait, time.Until(deadline)/4) // leave time for the leader
	}
	short, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	resp, err := r.readHere(short, shard, req)
	if err != nil && short.Err() != nil && ctx.Err() == nil {
		r.awaitFollower(shard)
	}
	return resp, err == nil && resp.Status != kvpb.Status_STATUS_CORRUPT // the leader's copy may be whole
}

// awaitFollower sends the reads of a shard to its leader until this node's replica has caught up.
func (r *Router) awaitFollower(shard kv.ShardID) {
	r.leaders.lagging.during(&r.background, shard, kv.RequestTimeoutMax, func(ctx context.Context) {
		_ = r.local.ReadIndex(ctx, shard) // after an error, the next read tries again
	})
}
