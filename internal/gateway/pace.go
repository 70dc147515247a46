package gateway

import (
	"context"
	"time"

	"github.com/quorate-db/quorate/internal/gateway/limit"
	"github.com/quorate-db/quorate/kv"
)

// Large bodies and answers cost CPU time, at this node and at those that it asks, which delays other
// clients. So the requests of a client that is too fast wait, while other clients are active.
const (
	// paceFree is how much of each body and each answer is not counted.
	paceFree = 64 << 10
	// pagePaced is the shortest that a page gets because its client has little credit.
	pagePaced = 256 << 10
)

// pace returns the pace of the request's client, nil if it has none or is alone.
func (r *Request) pace() *limit.ByteRate {
	c := r.client
	if c == nil || !c.pace.Limited() || r.g.connections.activity.alone(c, time.Now()) {
		return nil
	}
	return &c.pace
}

// awaitPace waits until bytes of a large body or answer may come.
func (r *Request) awaitPace(ctx context.Context, bytes int64) error {
	p := r.pace()
	r.paced = p != nil
	if p == nil || bytes <= 0 {
		return nil
	}
	defer r.awaitAdmission()()
	if p.Enter(ctx, bytes) == nil {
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
	want = min(want, max(pagePaced, p.Credit(time.Now())/pageShare))
	if err := r.awaitPace(ctx, max(0, want-paceFree)); err != nil {
		return 0, err
	}
	return want, nil
}

// settlePace counts what an answer has in place of what it was thought to have.
func (r *Request) settlePace(gave, used int64) {
	off := max(0, used-paceFree) - max(0, gave-paceFree)
	if r.paced && off != 0 {
		r.client.pace.Add(off)
	}
}
