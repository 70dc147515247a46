package gateway

import (
	"cmp"
	"context"
	"time"

	"github.com/quorate-db/quorate/kv"
)

// transferTimeout is the default timeout of a request with a large body or value. Such a request may
// have to wait for the client's other transfers, and build tools neither choose a timeout nor repeat
// a refused request. It is less than the 60 s after which Bazel gives up.
const transferTimeout = 45 * time.Second

// deadline is the time that a request has.
type deadline struct {
	timeout time.Duration
	chosen  bool // by the client
	until   time.Time
	ctx     context.Context // ends at until
	cancel  context.CancelFunc
}

// Start gives the request its deadline. timeout is the client's choice, 0 if it has made none. Call it
// before the methods that read a body or reach keys.
func (r *Request) Start(timeout time.Duration) {
	r.timeout, r.chosen = cmp.Or(timeout, kv.RequestTimeoutDefault), timeout != 0
	r.setDeadline(r.info.Started.Add(r.timeout))
}

// Context returns a context with the request's deadline. Do not keep it: other methods may move the
// deadline, and then cancel this context.
func (r *Request) Context() context.Context { return r.ctx }

// Deadline returns the request's deadline.
func (r *Request) Deadline() time.Time { return r.until }

// Timeout returns how long the request may take, or each step of a stream.
func (r *Request) Timeout() time.Duration { return r.timeout }

// Allow raises the request's timeout to d, unless the client has chosen one.
func (r *Request) Allow(d time.Duration) {
	if d > r.timeout && !r.chosen {
		r.setDeadline(r.until.Add(d - r.timeout))
		r.timeout = d
	}
}

// Renew gives the next step of a stream the whole timeout.
func (r *Request) Renew() { r.setDeadline(time.Now().Add(r.timeout)) }

func (r *Request) setDeadline(t time.Time) {
	if r.cancel != nil {
		r.cancel()
	}
	r.until = t
	r.ctx, r.cancel = context.WithDeadline(r.life, t)
}
