package limit

import (
	"context"
	"sync"
	"time"
)

// ByteRate limits the bytes per second of one client. It refuses nothing: requests wait.
//
// Invariants:
//
//  1. A request takes what it needs when there is any credit, also beyond it, and the next
//     one waits until there is credit again: nothing is too large.
//  2. Waiting requests go on in the order in which they arrived.
type ByteRate struct {
	rate  int64         // bytes a second; 0 = no bound
	first chan struct{} // held by the first waiting request
	gave  chan struct{} // bytes were returned

	mu   sync.Mutex
	paid time.Time // when the credit is full again
}

// burst is what an idle client may take at once.
const burst = 2 << 20

// NewByteRate returns a ByteRate with full credit.
func NewByteRate(rate int64) ByteRate {
	return ByteRate{rate: rate, first: make(chan struct{}, 1), gave: make(chan struct{}, 1)}
}

// Limited reports whether there is a bound. The other methods need one.
func (r *ByteRate) Limited() bool { return r.rate > 0 }

// Enter waits for its turn and takes bytes. The error is the context's.
func (r *ByteRate) Enter(ctx context.Context, bytes int64) error {
	select {
	case r.first <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	defer func() { <-r.first }()
	for {
		wait := r.take(time.Now(), bytes)
		if wait <= 0 {
			return nil
		}
		timer := time.NewTimer(wait)
		select {
		case <-timer.C:
		case <-r.gave:
			timer.Stop()
		case <-ctx.Done():
			timer.Stop()
			return ctx.Err()
		}
	}
}

// take takes bytes if there is credit, and returns how long to wait if not.
func (r *ByteRate) take(now time.Time, bytes int64) time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	if owes := max(0, r.paid.Sub(now)); owes >= r.lasts(burst) {
		return max(owes-r.lasts(burst), time.Microsecond)
	}
	r.addLocked(now, bytes)
	return 0
}

// Add corrects what was taken, and wakes the first waiting request if it was too much.
func (r *ByteRate) Add(bytes int64) {
	r.mu.Lock()
	r.addLocked(time.Now(), bytes)
	r.mu.Unlock()
	if bytes < 0 {
		select {
		case r.gave <- struct{}{}:
		default:
		}
	}
}

func (r *ByteRate) addLocked(now time.Time, bytes int64) {
	if r.paid.Before(now) {
		r.paid = now
	}
	r.paid = r.paid.Add(r.lasts(bytes))
}

func (r *ByteRate) lasts(bytes int64) time.Duration {
	return time.Duration(float64(bytes) / float64(r.rate) * float64(time.Second))
}

// Credit returns how many bytes there are to take, at least 0.
func (r *ByteRate) Credit(now time.Time) int64 {
	return max(0, burst-int64(r.Owes(now).Seconds()*float64(r.rate)))
}

// Owes returns how long it takes until the credit is full again.
func (r *ByteRate) Owes(now time.Time) time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	return max(0, r.paid.Sub(now))
}
