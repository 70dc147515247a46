package gateway

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// byteBudget bounds bytes that are held.
type byteBudget struct {
	n   atomic.Int64
	max int64

	once    sync.Once
	turn    chan struct{} // held by the first request that waits; the others queue for it
	gave    chan struct{} // bytes were returned
	waiting atomic.Bool   // a request holds turn, so gave exists
}

func (b *byteBudget) take(bytes int64) bool { return b.takeWithin(bytes, b.max) }

// takeWithin takes bytes unless more than limit would be held.
func (b *byteBudget) takeWithin(bytes, limit int64) bool {
	for {
		held := b.n.Load()
		if held+bytes > limit {
			return false
		}
		if b.n.CompareAndSwap(held, held+bytes) {
			return true
		}
	}
}

// await takes bytes as soon as there is room, in the order of the calls. It reports false if ctx ends
// first, or if the bytes can never fit beside those that the caller holds already.
func (b *byteBudget) await(ctx context.Context, bytes, held int64) bool {
	return b.awaitWith(ctx, bytes, held, nil)
}

// awaitWith is await. While the caller is the first in line, it calls evict from time to time.
func (b *byteBudget) awaitWith(ctx context.Context, bytes, held int64, evict func()) bool {
	if held+bytes > b.max {
		return false
	}
	b.once.Do(func() { b.turn, b.gave = make(chan struct{}, 1), make(chan struct{}, 1) })
	select {
	case b.turn <- struct{}{}:
	case <-ctx.Done():
		return false
	}
	b.waiting.Store(true)
	defer func() {
		b.waiting.Store(false)
		<-b.turn
	}()
	for !b.take(bytes) {
		var again <-chan time.Time
		if evict != nil {
			evict()
			again = time.After(evictEvery)
		}
		select {
		case <-b.gave:
		case <-again:
		case <-ctx.Done():
			return false
		}
	}
	return true
}

func (b *byteBudget) free() int64 { return max(0, b.max-b.n.Load()) }

func (b *byteBudget) release(bytes int64) {
	b.n.Add(-bytes)
	if b.waiting.Load() {
		select {
		case b.gave <- struct{}{}:
		default:
		}
	}
}

// bytePair is the node's budget and the client's share of it, which may be nil.
type bytePair struct{ node, own *byteBudget }

// take takes bytes from both budgets or from neither. It fills at most 1/parts of each.
func (p bytePair) take(bytes, parts int64) bool {
	if p.own != nil && !p.own.takeWithin(bytes, p.own.max/parts) {
		return false
	}
	return p.both(bytes, p.node.takeWithin(bytes, p.node.max/parts))
}

// await is byteBudget.await for both budgets. A client first waits for its own share, so it never
// stands in the node's line with more than that.
func (p bytePair) await(ctx context.Context, bytes, held int64) bool {
	if p.own != nil && !p.own.await(ctx, bytes, held) {
		return false
	}
	return p.both(bytes, p.node.await(ctx, bytes, held))
}

// both passes on whether the node's bytes were taken, and releases the client's if they were not.
func (p bytePair) both(bytes int64, taken bool) bool {
	if !taken && p.own != nil {
		p.own.release(bytes)
	}
	return taken
}

func (p bytePair) release(bytes int64) {
	p.node.release(bytes)
	if p.own != nil {
		p.own.release(bytes)
	}
}

// queued reports whether a request waits for room.
func (p bytePair) queued() bool {
	return p.node.waiting.Load() || p.own != nil && p.own.waiting.Load()
}

// nearlyFull reports whether more bytes would leave less than a quarter of one of the budgets.
func (p bytePair) nearlyFull(more int64) bool {
	over := func(b *byteBudget) bool { return b != nil && b.free()-more < b.max/4 }
	return over(p.node) || over(p.own)
}
