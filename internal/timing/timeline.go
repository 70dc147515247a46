// Package timing records where the time of a request goes.
//
// A Timeline works like a stopwatch with laps: code that has waited for something books the time since
// the previous lap to a phase. So the phases add up to the request's duration, also if its parts run in
// parallel. A lap reads the clock once, and neither locks nor allocates.
package timing

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/quorate-db/quorate/kv"
)

var epoch = time.Now()

// Now returns a reading of the monotonic clock. Only differences between readings have a meaning.
func Now() time.Duration { return time.Since(epoch) }

// Timeline holds the phases of one request, and is the context that carries them. It is safe for
// concurrent use. Apart from those of context.Context, the methods of a nil Timeline do nothing.
type Timeline struct {
	context.Context
	id     string
	lap    atomic.Int64 // Now at the previous lap
	phases [phaseCount]atomic.Int64

	attemptEnded, attemptLongest atomic.Int64
	shard, node                  atomic.Uint64 // of the longest attempt
	locked                       atomic.Pointer[[]byte]
}

type contextKey struct{}

// Start returns the timeline of a request that arrived at the given time.
func Start(ctx context.Context, id string, arrived time.Time) *Timeline {
	t := &Timeline{Context: ctx, id: id}
	t.lap.Store(int64(arrived.Sub(epoch)))
	t.attemptEnded.Store(t.lap.Load())
	return t
}

// From returns the timeline in ctx, nil if there is none.
func From(ctx context.Context) *Timeline {
	t, _ := ctx.Value(contextKey{}).(*Timeline)
	return t
}

// Without returns a context without a timeline, for work that the request does not wait for.
func Without(ctx context.Context) context.Context {
	return context.WithValue(ctx, contextKey{}, (*Timeline)(nil))
}

// Value implements context.Context.
func (t *Timeline) Value(key any) any {
	if _, ok := key.(contextKey); ok {
		return t
	}
	return t.Context.Value(key)
}

// ID returns the id of the request, "" for a nil Timeline.
func (t *Timeline) ID() string {
	if t == nil {
		return ""
	}
	return t.id
}

// advance ends a lap and returns its duration.
func (t *Timeline) advance(now time.Duration) time.Duration {
	for {
		previous := t.lap.Load()
		if int64(now) <= previous { // a parallel part has read the clock later
			return 0
		}
		if t.lap.CompareAndSwap(previous, int64(now)) {
			return now - time.Duration(previous)
		}
	}
}

// Lap books the time since the previous lap to a phase.
func (t *Timeline) Lap(p Phase) {
	if t != nil {
		t.phases[p].Add(int64(t.advance(Now())))
	}
}

// Split is Lap for a wait whose parts are known, and that ended at now. What they leave is booked to
// rest. If they exceed the lap, they shrink in proportion.
func (t *Timeline) Split(now time.Duration, parts *Phases, rest Phase) {
	if t == nil {
		return
	}
	lap, total := t.advance(now), parts.Total()
	left := lap
	for p, d := range parts.All() {
		if total > lap {
			d = time.Duration(float64(d) / float64(total) * float64(lap))
		}
		t.phases[p].Add(int64(d))
		left -= d
	}
	t.phases[rest].Add(int64(max(left, 0)))
}

// Share is Lap for work that two phases share. The first gets a fraction, from 0 to 1.
func (t *Timeline) Share(p Phase, fraction float64, rest Phase) {
	if t != nil {
		lap := t.advance(Now())
		part := time.Duration(float64(lap) * fraction)
		t.phases[p].Add(int64(part))
		t.phases[rest].Add(int64(lap - part))
	}
}

// Phases returns what has been booked so far.
func (t *Timeline) Phases() (ps Phases) {
	if t != nil {
		for p := range ps {
			ps[p] = time.Duration(t.phases[p].Load())
		}
	}
	return ps
}

// Rebook moves all time since an earlier result of Phases to one phase. Work that has to be repeated
// belongs to the reason for repeating it. Time in Admission stays there.
func (t *Timeline) Rebook(since *Phases, to Phase) {
	if t == nil {
		return
	}
	for p := range phaseCount {
		if p != to && p != Admission {
			t.move(p, since[p], to)
		}
	}
	t.Lap(to)
}

// Move moves all time of one phase to another, once its reason is known.
func (t *Timeline) Move(from, to Phase) {
	if t != nil {
		t.move(from, 0, to)
	}
}

func (t *Timeline) move(from Phase, keep time.Duration, to Phase) {
	for {
		has := t.phases[from].Load()
		if has <= int64(keep) {
			return
		}
		if t.phases[from].CompareAndSwap(has, int64(keep)) {
			t.phases[to].Add(has - int64(keep))
			return
		}
	}
}

// Served notes the end of an attempt at a shard and a node. The attempt that took longest counts.
func (t *Timeline) Served(shard kv.ShardID, node kv.NodeID) {
	if t == nil {
		return
	}
	now := int64(Now())
	if took := now - t.attemptEnded.Swap(now); took >= t.attemptLongest.Load() {
		t.attemptLongest.Store(took)
		t.shard.Store(uint64(shard))
		t.node.Store(uint64(node))
	}
}

// Locked notes a key whose lock the request has waited for. It keeps key.
func (t *Timeline) Locked(key []byte) {
	if t != nil {
		t.locked.Store(&key)
	}
}

// Busy measures for how long a resource has been in use, such as a replica's log. One goroutine at a
// time uses the resource; any may call Total. The zero value is ready.
type Busy struct {
	// state is twice the total. During a use, the time of its start is subtracted and the lowest bit set.
	state atomic.Int64
}

// Begin starts a use.
func (b *Busy) Begin() { b.state.Add(1 - 2*int64(Now())) }

// End ends the use that Begin started.
func (b *Busy) End() { b.state.Add(2*int64(Now()) - 1) }

// Total returns the time of all uses until now, which is a result of Now.
func (b *Busy) Total(now time.Duration) time.Duration {
	state := b.state.Load()
	return time.Duration(state>>1) + time.Duration(state&1)*now
}
