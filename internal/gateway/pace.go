package gateway

import (
	"context"
	"sync"
	"time"

	"github.com/quorate-db/quorate/kv"
)

// pace limits the bytes a second of one client's large bodies and answers. They cost
// processor time, of this node and of those that it asks, which delays other clients.
// Nothing is refused: the requests of a client that is too fast wait, while other clients
// are active.
//
// Invariants:
//
//  1. A request takes what it needs when there is any credit, also beyond it, and the next
//     one waits until there is credit again: nothing is too large.
//  2. Waiting requests go on in the order in which they arrived.
type pace struct {
	rate int64         // bytes a second; 0 = no bound
	turn chan struct{} // held by the first waiting request
	gave chan struct{} // bytes were returned

	mu   sync.Mutex
	paid time.Time // when the credit is full again
}

const (
	// paceFree is how much of each body and each answer is not counted.
	paceFree = 64 << 10
	// paceCredit is what an idle client may take at once.
	paceCredit = 2 << 20
	// pagePaced is the shortest that a page gets because its client has little credit.
	pagePaced = 256 << 10
)

func newPace(rate int64) pace {
	return pace{rate: rate, turn: make(chan struct{}, 1), gave: make(chan struct{}, 1)}
}

// enter waits for its turn and takes bytes. The error is the context's.
func (p *pace) enter(ctx context.Context, bytes int64) error {
	select {
	case p.turn <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	defer func() { <-p.turn }()
	for {
		wait := p.take(time.Now(), bytes)
		if wait <= 0 {
			return nil
		}
		timer := time.NewTimer(wait)
		select {
		case <-timer.C:
		case <-p.gave:
			timer.Stop()
		case <-ctx.Done():
			timer.Stop()
			return ctx.Err()
		}
	}
}

// take takes bytes if there is credit, and returns how long to wait if not.
func (p *pace) take(now time.Time, bytes int64) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	if owes := max(0, p.paid.Sub(now)); owes >= p.lasts(paceCredit) {
		return max(owes-p.lasts(paceCredit), time.Microsecond)
	}
	p.addLocked(now, bytes)
	return 0
}

// add corrects what was taken, and wakes the first waiting request if it was too much.
func (p *pace) add(bytes int64) {
	p.mu.Lock()
	p.addLocked(time.Now(), bytes)
	p.mu.Unlock()
	if bytes < 0 {
		select {
		case p.gave <- struct{}{}:
		default:
		}
	}
}

func (p *pace) addLocked(now time.Time, bytes int64) {
	if p.paid.Before(now) {
		p.paid = now
	}
	p.paid = p.paid.Add(p.lasts(bytes))
}

func (p *pace) lasts(bytes int64) time.Duration {
	return time.Duration(float64(bytes) / float64(p.rate) * float64(time.Second))
}

// credit returns how many bytes there are to take, at least 0.
func (p *pace) credit(now time.Time) int64 {
	return max(0, paceCredit-int64(p.owes(now).Seconds()*float64(p.rate)))
}

// owes returns how long it takes until the credit is full again.
func (p *pace) owes(now time.Time) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	return max(0, p.paid.Sub(now))
}

// pace returns the pace of the request's client, nil if it has none or is alone.
func (r *Request) pace() *pace {
	c := r.client
	if c == nil || c.pace.rate <= 0 || r.g.connections.activity.alone(c, time.Now()) {
		return nil
	}
	return &c.pace
}

// await waits until bytes of a large body or answer may come.
func (r *Request) await(ctx context.Context, bytes int64) error {
	p := r.pace()
	r.paced = p != nil
	if p == nil || bytes <= 0 {
		return nil
	}
	defer r.awaitAdmission()()
	if p.enter(ctx, bytes) == nil {
		return nil
	}
	return refuse(kv.CodeOverloaded, "too many large requests and answers of this address; send them one after the other, or raise Quorate-Timeout")
}

// awaitPage waits for the turn of a page of at most want bytes, and returns how many it may
// have: fewer, the less credit its client has.
func (r *Request) awaitPage(ctx context.Context, want int64) (int64, error) {
	p := r.pace()
	if p == nil {
		return want, nil
	}
	want = min(want, max(pagePaced, p.credit(time.Now())/pageShare))
	if err := r.await(ctx, max(0, want-paceFree)); err != nil {
		return 0, err
	}
	return want, nil
}

// settlePace counts what an answer has in place of what it was thought to have.
func (r *Request) settlePace(gave, used int64) {
	off := max(0, used-paceFree) - max(0, gave-paceFree)
	if r.paced && off != 0 {
		r.client.pace.add(off)
	}
}
