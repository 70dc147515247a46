// Package task has the small mechanisms of background work: waiting, repeating, backing off, owning goroutines, and
// logging a repeated failure rarely. Any package may import it.
package task

import (
	"context"
	"iter"
	"time"
)

// Pause waits for d, and reports false if ctx has ended.
func Pause(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return ctx.Err() == nil
	case <-ctx.Done():
		return false
	}
}

// Every yields the time once in each period, until ctx ends. As with time.Ticker, a slow loop misses ticks.
func Every(ctx context.Context, period time.Duration) iter.Seq[time.Time] {
	return func(yield func(time.Time) bool) {
		ticker := time.NewTicker(period)
		defer ticker.Stop()
		for {
			select {
			case now := <-ticker.C:
				if !yield(now) {
					return
				}
			case <-ctx.Done():
				return
			}
		}
	}
}

// Backoff produces pauses that double from First up to Max. It is not safe for concurrent use.
type Backoff struct {
	First, Max time.Duration
	last       time.Duration
}

// Next returns the next pause.
func (b *Backoff) Next() time.Duration {
	b.last = min(max(2*b.last, b.First), b.Max)
	return b.last
}

// Reset makes First the next pause.
func (b *Backoff) Reset() { b.last = 0 }
