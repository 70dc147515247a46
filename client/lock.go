package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/quorate-db/quorate/kv"
)

// Lock is a lock that this client holds: a key that expires unless it is renewed. Its version is the
// fencing token: each holder has a greater one than the holders before it.
type Lock struct {
	client  *Client
	key     string
	version kv.Version
	ttl     time.Duration
	grace   time.Duration
	refused func(error)

	// renewed is when the last successful renewal was sent; nil once the lock is known to be gone.
	renewed atomic.Pointer[time.Time]

	ctx  context.Context // the holder's
	end  context.CancelCauseFunc
	stop context.CancelFunc // ends the renewals
	done chan struct{}      // closed when keep has returned
}

// LockOptions qualify Client.Lock.
type LockOptions struct {
	TTL   time.Duration // 15 s; how long others wait if the holder dies
	Wait  time.Duration // how long to wait while another client holds the lock; 0 = not at all
	Value []byte        // stored in the key: tells others who holds the lock

	// Grace is the time that the holder needs to stop its work, at most half of TTL. If renewals fail,
	// the lock's context ends this long before the lock can expire. Renewals continue until Release.
	Grace time.Duration

	// Refused, if set, is called at once when renewals begin to be refused, as for an expired token. They
	// go on, and the lock's context ends as described for Grace unless one succeeds. It must not block.
	Refused func(error)
}

// lockWait is how long one request waits for a lock. If its node dies without a word, the next one
// goes to another node, and the client keeps its place.
const lockWait = 30 * time.Second

// abandonTimeout bounds the release of a lock whose acquisition has failed.
const abandonTimeout = 3 * time.Second

var errReleased = errors.New("the lock was released")

// Lock acquires a lock, and renews it until Release is called or ctx ends. If another client holds
// the lock, IsConditionFailed is true of the error. If a call that fails may have taken the lock, the
// client releases it in the background, and Close waits for that.
func (c *Client) Lock(ctx context.Context, key string, o LockOptions) (*Lock, error) {
	if o.TTL == 0 {
		o.TTL = 15 * time.Second
	}
	if o.Grace < 0 || o.Grace > 0 && o.Grace > o.TTL/2 {
		return nil, fmt.Errorf("client: a grace period of %s: want 0 to half of the TTL of %s", o.Grace, o.TTL)
	}
	for began := time.Now(); ; {
		sent := time.Now()
		waited := sent.Sub(began).Truncate(time.Millisecond)
		options := PutOptions{
			TTL: o.TTL, IfAbsent: true, Wait: min(max(o.Wait-waited, 0), lockWait), Waited: waited, IdempotencyKey: newIdempotencyKey(),
		}
		put, err := c.Put(ctx, key, o.Value, options)
		l := &Lock{client: c, key: key, version: put.Version, ttl: o.TTL, grace: o.Grace, refused: o.Refused, done: make(chan struct{})}
		// The lock began at some time since the request was sent. Renew it to know when it ends.
		if err == nil && elapsed(sent) > l.interval() {
			sent = time.Now()
			err = l.confirm(ctx)
		}
		if err == nil && c.closed.Load() {
			err = c.refusal(&request{}, kv.CodeUnavailable, errClosed.Error(), errClosed)
		}
		if err == nil {
			l.start(ctx, sent)
			return l, nil
		}
		if IsOutcomeUnknown(err) || l.version != 0 && !IsConditionFailed(err) {
			l.abandon(ctx, slices.Clone(o.Value), options)
		}
		if !IsConditionFailed(err) || time.Since(began) >= o.Wait {
			return nil, err
		}
	}
}

// abandon releases a lock that a put may have taken. It repeats the put without its wait: the response has
// the lock's version, or is a refusal that also holds for a copy of the put that arrives later.
func (l *Lock) abandon(ctx context.Context, value []byte, o PutOptions) {
	release := func() {
		ctx, cancel := context.WithTimeout(context.WithValue(context.WithoutCancel(ctx), underWay{}, true), abandonTimeout)
		defer cancel()
		req, _ := putRequest(l.key, value, o) // it was valid before
		req.urgent = true
		if resp, err := l.client.do(ctx, &req); err == nil && resp.version != 0 {
			_, _ = l.client.Delete(ctx, l.key, DeleteOptions{IfMatch: resp.version}) // otherwise it expires
		}
	}
	if !l.client.background(release) {
		release()
		l.client.transport.closeIdle()
	}
}

// confirm renews a lock that was just acquired. If that takes longer than the TTL, the lock is of no use.
func (l *Lock) confirm(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, l.ttl-l.grace)
	defer cancel()
	req := touchRequest(l.key, l.ttl)
	req.ifMatch, req.urgent = etag(l.version), true
	_, err := l.client.do(ctx, &req)
	return err
}

// start begins to renew a lock that lasts for its TTL from the given time.
func (l *Lock) start(ctx context.Context, from time.Time) {
	l.renewed.Store(&from)
	ctx = WithFence(ctx, string(appendEscaped(nil, l.key))+"="+etag(l.version))
	l.ctx, l.end = context.WithCancelCause(ctx)
	ctx, l.stop = context.WithCancel(ctx)
	go l.keep(ctx)
}

// Version returns the lock's fencing token.
func (l *Lock) Version() kv.Version { return l.version }

// Deadline returns the earliest time at which the lock can expire. Each renewal moves it. It is the
// zero time once the lock was released, or the cluster has reported it lost.
func (l *Lock) Deadline() time.Time {
	now, renewed := time.Now(), l.renewed.Load()
	if renewed == nil {
		return time.Time{}
	}
	return now.Add(l.ttl - elapsed(*renewed))
}

// Context returns a context that ends when the lock is lost or released. context.Cause returns why,
// such as the error of the last renewal. Writes with this context are refused once the lock is lost,
// even if this program does not know it yet: see WithFence.
func (l *Lock) Context() context.Context { return l.ctx }

// Release deletes the lock, so that another client can take it. The error is one of Client.Delete; if
// the lock was lost before, IsConditionFailed is true of it.
func (l *Lock) Release(ctx context.Context) error {
	l.end(errReleased)
	l.stop()
	<-l.done
	l.renewed.Store(nil)
	_, err := l.client.Delete(ctx, l.key, DeleteOptions{IfMatch: l.version})
	return err
}

// keep renews the lock until ctx ends or the lock is lost.
func (l *Lock) keep(ctx context.Context) {
	defer close(l.done)
	defer l.stop()
	var err error // of the last renewal
	for pause := l.interval() - l.age(); ; {
		if err := l.client.sleep(ctx, pause); err != nil {
			l.end(err)
			return
		}
		if err == nil || l.left() > 0 { // an attempt without time would only hide the reason
			before := err
			if err = l.renew(ctx); l.refused != nil && refusedForGood(err) && !IsFenceLost(err) && !refusedForGood(before) {
				l.refused(err)
			}
		}
		if err == nil {
			pause = l.interval() - l.age()
			continue
		}
		if IsFenceLost(err) {
			l.renewed.Store(nil)
		}
		if l.left() <= 0 {
			l.end(err) // the grace period begins, unless the lock is gone
		}
		if l.left() <= 0 { // now without the grace period
			return
		}
		pause = min(l.left(), l.ttl/10)
	}
}

// renew extends the lock. The new time counts from when the request was sent, so this client knows
// the end of the lock before others do.
func (l *Lock) renew(ctx context.Context) error {
	sent := time.Now()
	ctx, cancel := context.WithTimeout(ctx, l.left())
	defer cancel()
	req := touchRequest(l.key, l.ttl) // under the lock's own fence, which ctx has
	req.urgent = true
	_, err := l.client.do(ctx, &req)
	if err == nil {
		l.renewed.Store(&sent)
	}
	return err
}

// interval returns the time between renewals. A grace period shortens the time in which a renewal
// must succeed, and earlier renewals make up for half of that.
func (l *Lock) interval() time.Duration { return l.ttl/3 - l.grace/2 }

// age returns the time since the last successful renewal was sent; the whole TTL if the lock is gone.
func (l *Lock) age() time.Duration {
	if renewed := l.renewed.Load(); renewed != nil {
		return elapsed(*renewed)
	}
	return l.ttl
}

// left returns the time until the lock's context must end, and after that until the lock can expire.
func (l *Lock) left() time.Duration {
	if l.ctx.Err() == nil {
		return l.ttl - l.grace - l.age()
	}
	return l.ttl - l.age()
}

// elapsed returns how long ago t was. While a machine sleeps, one of its two clocks may stand still;
// the other one counts.
func elapsed(t time.Time) time.Duration {
	now := time.Now()
	return max(now.Sub(t), now.Round(0).Sub(t.Round(0)))
}

type fenceKey struct{}

// WithFence returns a context for writes that are made under a lock. The cluster applies them only as
// long as the lock is held; after that, IsFenceLost is true of their errors. fence is the content of a
// Quorate-Fence header, such as 'quorate lock' passes to its command in QUORATE_FENCE. An empty
// fence adds no condition.
func WithFence(ctx context.Context, fence string) context.Context {
	if fence == "" {
		return ctx
	}
	if outer := Fence(ctx); outer != "" {
		fence = outer + ", " + fence
	}
	return context.WithValue(ctx, fenceKey{}, fence)
}

// Fence returns what WithFence has added to a context, "" if nothing.
func Fence(ctx context.Context) string {
	fence, _ := ctx.Value(fenceKey{}).(string)
	return fence
}
