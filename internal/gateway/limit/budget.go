// Package limit counts what the clients of a node use: a Budget bounds requests or bytes that are
// held at once, and a ByteRate bounds bytes per second.
//
// # Invariants
//
//  1. What counts in a budget also counts in all of its ancestors, once Take or Await has returned.
//  2. A budget gets back no more than was taken from it.
//  3. A caller waits for a budget before it waits for the parent. So a client never stands in the
//     node's line with more than its share.
package limit

import (
	"context"
	"iter"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate-db/quorate/internal/invariants"
)

// evictEvery is how often the first caller in a line asks for an eviction.
const evictEvery = 100 * time.Millisecond

// Budget bounds an amount that is held: bytes, or requests, which weigh 1 each. A client's share is a
// child of the node's budget. A budget and its ancestors are its levels.
//
// A Budget is safe for concurrent use. A nil Budget has no levels, so it counts nothing.
type Budget struct {
	parent *Budget
	alias  *Budget // if not nil, it counts in place of this budget; see Under
	max    int64
	used   atomic.Int64

	once     sync.Once
	first    chan struct{} // held by the first caller that waits; the others queue for it
	released chan struct{}
	waiting  atomic.Int32 // callers; if there are any, the channels exist
}

// NewBudget returns a budget of a size. parent may be nil.
func NewBudget(size int64, parent *Budget) Budget { return Budget{max: size, parent: parent} }

// Under returns a budget that shares its count and size with b, but has another parent.
func (b *Budget) Under(parent *Budget) Budget { return Budget{alias: b, parent: parent} }

func (b *Budget) level() *Budget {
	if b.alias != nil {
		return b.alias
	}
	return b
}

func (b *Budget) levels() iter.Seq[*Budget] {
	return func(yield func(*Budget) bool) {
		for at := b; at != nil; at = at.parent {
			if !yield(at.level()) {
				return
			}
		}
	}
}

// Take takes n from all levels or from none, and reports which. It may overtake callers that wait.
func (b *Budget) Take(n int64) bool {
	return b.TakeWithin(n, func(size int64) int64 { return size })
}

// TakeWithin is Take, but fills each level only up to what bound returns for its size.
func (b *Budget) TakeWithin(n int64, bound func(size int64) int64) bool {
	return b.takeAll(n, func(l *Budget) bool { return l.takeLevel(n, bound(l.max)) })
}

// Await takes n as soon as there is room, in the order of the calls. It reports false if ctx ends
// first, or if n can never fit beside what the caller has held before. While the caller is first in
// a line, Await calls evict from time to time with what that level lacks. evict may be nil.
func (b *Budget) Await(ctx context.Context, n, held int64, evict func(level *Budget, lack int64)) bool {
	return b.takeAll(n, func(l *Budget) bool { return held+n <= l.max && l.awaitLevel(ctx, n, evict) })
}

// takeAll calls take for each level. If that fails, it returns n to the earlier levels.
func (b *Budget) takeAll(n int64, take func(*Budget) bool) bool {
	for at := b; at != nil; at = at.parent {
		if take(at.level()) {
			continue
		}
		for taken := b; taken != at; taken = taken.parent {
			taken.level().releaseLevel(n)
		}
		return false
	}
	return true
}

func (b *Budget) takeLevel(n, bound int64) bool {
	for {
		used := b.used.Load()
		if used+n > bound {
			return false
		}
		if b.used.CompareAndSwap(used, used+n) {
			return true
		}
	}
}

func (b *Budget) awaitLevel(ctx context.Context, n int64, evict func(*Budget, int64)) bool {
	b.once.Do(func() { b.first, b.released = make(chan struct{}, 1), make(chan struct{}, 1) })
	b.waiting.Add(1)
	defer b.waiting.Add(-1)
	select {
	case b.first <- struct{}{}:
	case <-ctx.Done():
		return false
	}
	defer func() { <-b.first }()
	for !b.takeLevel(n, b.max) {
		var again <-chan time.Time
		if evict != nil {
			evict(b, b.used.Load()+n-b.max)
			again = time.After(evictEvery)
		}
		select {
		case <-b.released:
		case <-again:
		case <-ctx.Done():
			return false
		}
	}
	return true
}

// Force takes n even if it does not fit.
func (b *Budget) Force(n int64) {
	for l := range b.levels() {
		l.used.Add(n)
	}
}

// Release returns n to all levels.
func (b *Budget) Release(n int64) {
	for l := range b.levels() {
		l.releaseLevel(n)
	}
}

func (b *Budget) releaseLevel(n int64) {
	used := b.used.Add(-n)
	if invariants.Enabled && used < 0 {
		invariants.Violated("limit 2", "%d released, but only %d taken", n, used+n)
	}
	if b.waiting.Load() > 0 {
		select {
		case b.released <- struct{}{}:
		default:
		}
	}
}

// Size returns the size of b itself, which must not be nil.
func (b *Budget) Size() int64 { return b.level().max }

// Used returns how much is taken of b itself, which must not be nil.
func (b *Budget) Used() int64 { return b.level().used.Load() }

// Free returns the most that fits into all levels.
func (b *Budget) Free() int64 {
	free := int64(math.MaxInt64)
	for l := range b.levels() {
		free = min(free, l.max-l.used.Load())
	}
	return max(0, free)
}

// Lacks returns the first level into which n does not fit, and by how much. It returns nil if n fits.
func (b *Budget) Lacks(n int64) (level *Budget, lack int64) {
	for l := range b.levels() {
		if lack := l.used.Load() + n - l.max; lack > 0 {
			return l, lack
		}
	}
	return nil, 0
}

// CountsIn reports whether level is one of the levels of b.
func (b *Budget) CountsIn(level *Budget) bool {
	return b.anyLevel(func(l *Budget) bool { return l == level })
}

// Queued reports whether a caller waits for one of the levels.
func (b *Budget) Queued() bool {
	return b.anyLevel(func(l *Budget) bool { return l.waiting.Load() > 0 })
}

// HalfFull reports whether more than half of one of the levels is taken.
func (b *Budget) HalfFull() bool {
	return b.anyLevel(func(l *Budget) bool { return l.used.Load() > l.max/2 })
}

// NearlyFull reports whether taking n would leave less than a quarter of one of the levels.
func (b *Budget) NearlyFull(n int64) bool {
	return b.anyLevel(func(l *Budget) bool { return l.max-l.used.Load()-n < l.max/4 })
}

func (b *Budget) anyLevel(is func(*Budget) bool) bool {
	for l := range b.levels() {
		if is(l) {
			return true
		}
	}
	return false
}
