package gateway

import (
	"context"

	"github.com/quorate-db/quorate/internal/admission"
	"github.com/quorate-db/quorate/kv"
)

// newCall returns the context for one call of the data plane. Through it, a request that waits for a shard leaves
// its shares of the node's budgets to others. The caller must call End before it uses the request again.
func newCall(ctx context.Context, r *Request, sender admission.Sender) *admission.Call {
	c := &admission.Call{
		Context: ctx, Queue: r.g.opts.Queue, Sender: sender, Ticket: &r.turn.ticket,
		Memory: (*memoryOf)(r), Bytes: r.held.bytes(), Paced: r.pacedByShard,
	}
	if r.slot.CountsIn(&r.g.data) { // the other budgets are meant for requests that wait
		c.Place = (*placeOf)(&r.slots)
	}
	if r.info.Turn != nil {
		c.Ticket = &r.info.Turn.ticket
	}
	return c
}

// placeOf is the admission.Holder of a request's place among those in flight.
type placeOf slots

func (s *placeOf) Park() { s.slot.Release(1) }

func (s *placeOf) Resume() { s.slot.Force(1) }

// memoryOf is the admission.Holder of a request's body and of the room for its response. They move to a budget of
// their own if they fit, so that the node's memory stays bounded.
type memoryOf Request

func (r *memoryOf) Park() {
	r.info.Turn.noteParked(1)
	r.bytesParked = r.g.parked.Take(r.bodies + r.answers)
	if r.bytesParked {
		r.bodyBudget().Release(r.bodies)
		r.room.Release(r.answers)
	}
}

func (r *memoryOf) Resume() {
	r.info.Turn.noteParked(-1)
	if r.bytesParked {
		r.bodyBudget().Force(r.bodies)
		r.room.Force(r.answers)
		r.g.parked.Release(r.bodies + r.answers)
	}
}

// shardHeavy reports whether the requests that wait for the shard of a key hold all the memory that they may.
// While any wait, an upload that needs more bytes also leaves a part of the room for bodies to other shards:
// uploads count at their shard only once they have been read.
func shardHeavy(r *Request, key []byte, more int64) bool {
	q := r.g.opts.Queue
	if !q.HoldsBytes() {
		return false
	}
	free, waiting := q.BytesFree(r.g.shardOf(key))
	return free == 0 || waiting && r.uploads && r.bodyBudget().NearlyFull(more)
}

// awaitShard holds a request back while shardHeavy, before it takes memory for a key. It would otherwise stand
// in the node's line for memory, ahead of requests for other shards.
func awaitShard(r *Request, key []byte, more int64) error {
	r.pacedByShard = len(key) > 0
	if !shardHeavy(r, key, more) {
		return nil
	}
	r.turn.ticket.Leave(false) // it needs no other: it would wait for that with memory that admitted requests wait for
	if r.info.Turn != nil {
		r.info.Turn.ticket.Leave(false)
	}
	return r.whileWaiting(func() error {
		return Patiently(r.ctx, func() error {
			if shardHeavy(r, key, more) {
				return refuse(kv.CodeOverloaded, "too many large requests wait for the same shard; see 'quorate problems'")
			}
			return nil
		})
	})
}
