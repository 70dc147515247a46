package gateway

import (
	"context"
	"time"
)

// evictEvery is how often a request that waits for room looks for stalled clients.
const evictEvery = 100 * time.Millisecond

// room is the budgets in which a response counts.
type room struct {
	bytePair
	// further is set if the client holds another response already. All such responses together get half of
	// the node's budget, so that a few addresses cannot fill it, however they read.
	further *byteBudget
}

// budgets returns the budgets in the order in which a response waits for them. Some may be nil.
func (m room) budgets() [3]*byteBudget { return [3]*byteBudget{m.own, m.further, m.node} }

func (m room) uses(b *byteBudget) bool { return b == m.own || b == m.further || b == m.node }

// each calls take for each budget, and returns the bytes to the earlier ones if it fails.
func (m room) each(bytes int64, take func(*byteBudget) bool) bool {
	budgets := m.budgets()
	for i, b := range budgets {
		if b != nil && !take(b) {
			for _, taken := range budgets[:i] {
				if taken != nil {
					taken.release(bytes)
				}
			}
			return false
		}
	}
	return true
}

func (m room) take(bytes int64) bool {
	return m.each(bytes, func(b *byteBudget) bool { return b.take(bytes) })
}

// force takes bytes even if they do not fit.
func (m room) force(bytes int64) {
	m.each(bytes, func(b *byteBudget) bool { b.n.Add(bytes); return true })
}

func (m room) release(bytes int64) {
	m.each(bytes, func(b *byteBudget) bool { b.release(bytes); return true })
}

// queued reports whether a request waits for one of the budgets.
func (m room) queued() bool {
	return m.bytePair.queued() || m.further != nil && m.further.waiting.Load()
}

// await takes bytes as soon as there is room, and disconnects stalled clients for it. It reports false if
// ctx ends first, or if the bytes can never fit.
func (m room) await(ctx context.Context, bytes int64, all *outboxes) bool {
	return m.each(bytes, func(b *byteBudget) bool {
		return b.awaitWith(ctx, bytes, 0, func() { all.makeRoom(room{bytePair: bytePair{node: b}}, bytes) })
	})
}

// responseRoom returns the budgets for the request's responses. They stay the same while it holds any.
func (r *Request) responseRoom() room {
	if r.answers == 0 {
		r.room = room{bytePair: bytePair{node: &r.g.answers}}
		if c := r.client; c != nil {
			if r.room.own = &c.answers; c.answers.n.Load() > 0 && c.answers.max <= r.g.outboxes.further.max {
				r.room.further = &r.g.outboxes.further
			}
		}
	}
	return r.room
}

// awaitResponse counts n bytes in place of the responses that the request holds, and waits for room for
// them until its deadline. The caller holds no data meanwhile, and reads it afterwards, from key if that is known.
func (r *Request) awaitResponse(key []byte, n int64) error {
	for {
		r.DropAnswer()
		if err := awaitShard(r, key, 0); err != nil {
			return err
		}
		if in := r.responseRoom(); in.queued() || !in.take(n) {
			r.leaveQueue(false)
			r.g.queued.Add(1)
			ok := in.await(r.ctx, n, &r.g.outboxes)
			r.g.queued.Add(-1)
			if !ok {
				return errResponsesHeld()
			}
		}
		r.answers = n
		if !shardHeavy(r, key, 0) {
			return nil
		}
	}
}

// resize makes the request hold n bytes of responses if that needs no wait, and reports whether it does.
func (r *Request) resize(n int64) bool {
	in, more := r.responseRoom(), n-r.answers
	if more > 0 && !in.take(more) {
		return false
	} else if more < 0 {
		in.release(-more)
	}
	r.answers = n
	return true
}
