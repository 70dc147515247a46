package gateway

import "github.com/quorate-db/quorate/internal/gateway/limit"

// responseRoom returns the budget for the request's responses. It stays the same while the request holds any.
func (h *held) responseRoom() *limit.Budget {
	if h.answers == 0 {
		own := h.shares
		h.room = &own.answers
		if own.answers.Used() > 0 && own.answers.Size() <= h.g.further.Size() {
			h.room = &own.further
		}
	}
	return h.room
}

// awaitResponse counts n bytes in place of the responses that the request holds, and waits for room for
// them until its deadline. The caller holds no data meanwhile, and reads it afterwards, from key if that is known.
func (r *Request) awaitResponse(key []byte, n int64) error {
	for {
		r.DropAnswer()
		if err := awaitShard(r, key, 0); err != nil {
			return err
		}
		if in := r.responseRoom(); in.Queued() || !in.Take(n) {
			r.leaveQueue(false)
			r.g.queued.Add(1)
			ok := in.Await(r.ctx, n, 0, func(full *limit.Budget, lack int64) { r.g.outboxes.evictBytes(full, lack) })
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
func (h *held) resize(n int64) bool {
	in, more := h.responseRoom(), n-h.answers
	if more > 0 && !in.Take(more) {
		return false
	} else if more < 0 {
		in.Release(-more)
	}
	h.answers = n
	return true
}
