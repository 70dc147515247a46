package gateway

import (
	"time"

	"github.com/quorate-db/quorate/internal/gateway/limit"
	"github.com/quorate-db/quorate/kv"
)

// held is what a request holds of the byte budgets of its node and its client.
// Its methods count; those of Request wait for room.
type held struct {
	g      *Gateway
	shares *budgets

	bodies  int64         // bytes of bodies
	answers int64         // bytes of answers
	ranges  int64         // see holdRange
	room    *limit.Budget // of answers
	changes *Hold         // see shareChanges
	outbox  Outbox        // see Send
	paced   bool          // what awaitPace let through last was counted

	uploads      bool // a large body
	pacedByShard bool // see awaitShard
	bytesParked  bool // see memoryOf
}

func (h *held) bytes() int64 { return h.bodies + h.answers + h.ranges }

// BodyBytesFirst is the most that an edge allocates for a body before any of it has arrived. It is
// small, because declaring a length costs the sender nothing.
const BodyBytesFirst = 64 << 10

// BodyWaitMax bounds how long HoldBody waits for room. Uploads are only as fast as the disks of a
// majority, so their line can be long.
const BodyWaitMax = 5 * time.Minute

// answerBytesSmall is the size up to which an answer is not counted.
const answerBytesSmall = 64 << 10

// Body is the next step in reading a body.
type Body struct {
	Have     int64 // the size of its buffer so far
	Size     int64 // the size of the next buffer
	Whole    int64 // what it may need in the end
	Declared bool  // Whole is the length that the client has declared, not a limit
}

// HoldBody waits until the client may send more of a body and the node has room for it. The room
// counts until the request ends.
func (r *Request) HoldBody(b Body) error {
	if b.Have > 0 {
		r.Allow(transferTimeout)
	}
	if err := r.queueBody(b); err != nil {
		return err
	}
	if err := r.awaitPace(r.ctx, b.Size-max(paceFree, b.Have)); err != nil {
		return err
	}
	if !r.reserveBody(b) {
		return refuse(kv.CodeOverloaded, "too many bytes of request bodies are held at this node")
	}
	return nil
}

// reserveBody counts a body's next buffer.
//
// Bodies grow step by step, so that a client pays with bytes for the room that it holds. If they could
// fill the budget that way, each would wait for the others. So beyond half of the budget, a body waits
// for all of its room at once.
func (r *Request) reserveBody(b Body) bool {
	size, whole := b.Size, b.Whole
	budget, held := r.bodyBudget(), r.bodies
	more := size - held
	if more <= 0 {
		return true
	}
	parts := int64(2)
	if size == whole {
		parts = 1
	}
	bound := func(all int64) int64 { return all / parts }
	if held > 0 && budget.Queued() || !budget.TakeWithin(more, bound) {
		if !b.Declared { // it probably needs less than the limit, which may exceed a small budget
			whole = max(size, min(whole, r.g.bodies.Size()/2, r.g.opts.Limits.BodyBytesPerClient/2))
		}
		if more = whole - held; !r.awaitBodyRoom(more, whole > BodyBytesFirst) {
			return false
		}
	}
	r.bodies += more
	return true
}

// awaitBodyRoom waits for room for more bytes of the body.
func (r *Request) awaitBodyRoom(more int64, large bool) (ok bool) {
	budget := r.bodyBudget()
	if !large {
		return r.awaitRoom(budget, more, r.bodies)
	}
	r.untimed(func() {
		ok = r.awaitRoom(budget, more, r.bodies)
		for ok && shardHeavy(r, r.key, 0) { // since it joined the line
			budget.Release(more)
			ok = awaitShard(r, r.key, more) == nil && r.awaitRoom(budget, more, r.bodies)
		}
	})
	return ok
}

// awaitRoom is Budget.Await within the request's deadline.
func (r *Request) awaitRoom(budget *limit.Budget, bytes, held int64) bool {
	if r.g.opts.Queue.HoldsBytes() { // it waits behind requests that wait for a shard
		r.turn.ticket.Leave(false)
	}
	r.g.queued.Add(1)
	defer r.g.queued.Add(-1)
	defer r.awaitAdmission()()
	return budget.Await(r.ctx, bytes, held, nil)
}

// bodyBudget returns the budget for the request's body.
func (h *held) bodyBudget() *limit.Budget { return &h.shares.bodies }

// HoldAnswer counts bytes of an answer to a read until the request ends: a slow
// reader holds them. What was written is never refused for its answer. Read, MultiGet and Scan
// count what they return; this is for what an edge puts together otherwise.
func (h *held) HoldAnswer(n int64) error {
	if n <= answerBytesSmall {
		return nil
	}
	return h.countResponse(n)
}

func (h *held) countResponse(n int64) error {
	grow := func() bool { return h.resize(h.answers + n) }
	if !grow() && !(h.g.outboxes.makeRoom(h.room, n) && soon(grow)) {
		return errResponsesHeld()
	}
	return nil
}

func errResponsesHeld() error {
	return refuse(kv.CodeOverloaded, "too many bytes of answers are held at this node")
}

// DropAnswer releases the answers that the request holds: the edge has sent or discarded them.
func (h *held) DropAnswer() {
	if h.answers > 0 {
		h.resize(0)
	}
}

func (h *held) release() {
	if h.bodies > 0 {
		h.bodyBudget().Release(h.bodies)
	}
	h.DropAnswer()
	h.DropRange()
}
