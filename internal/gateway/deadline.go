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
	life    context.Context // ends when the client has left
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
func (d *deadline) Context() context.Context { return d.ctx }

// Deadline returns the request's deadline.
func (d *deadline) Deadline() time.Time { return d.until }

// Timeout returns how long the request may take, or each step of a stream.
func (d *deadline) Timeout() time.Duration { return d.timeout }

// Allow raises the request's timeout to t, unless the client has chosen one.
func (d *deadline) Allow(t time.Duration) {
	if t > d.timeout && !d.chosen {
		d.setDeadline(d.until.Add(t - d.timeout))
		d.timeout = t
	}
}

// Renew gives the next step of a stream the whole timeout.
func (d *deadline) Renew() { d.setDeadline(time.Now().Add(d.timeout)) }

func (d *deadline) setDeadline(t time.Time) {
	if d.cancel != nil {
		d.cancel()
	}
	d.until = t
	d.ctx, d.cancel = context.WithDeadline(d.life, t)
}

// untimed runs the wait of a large body. Unless the client has chosen a timeout, the wait does not count
// towards it. The line always advances, because the requests ahead have deadlines.
func (d *deadline) untimed(wait func()) {
	if !d.chosen {
		d.Allow(transferTimeout)
		left := time.Until(d.until)
		d.setDeadline(time.Now().Add(BodyWaitMax))
		defer func() { d.setDeadline(time.Now().Add(left)) }()
	}
	wait()
}
