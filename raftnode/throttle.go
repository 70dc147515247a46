package raftnode

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

const (
	throttlePoll = 2 * time.Millisecond
	// throttleMax bounds the delay of one entry. It doubles each time that the log outgrows its budget
	// nevertheless, up to throttleDoublings times. That is forgotten when no follower has been rebuilt
	// for throttleForget.
	throttleMax       = 500 * time.Millisecond
	throttleDoublings = 3
	throttleForget    = time.Minute
	// throttleStall ends the delays for a follower that makes no progress.
	throttleStall = 2 * time.Second
	// throttleBurst bounds the credit that writes can save up.
	throttleBurst = 4 << 20
)

// throttle slows a leader's writes while they would otherwise overflow the log that a follower needs
// after its snapshot. Without it, that follower would need one snapshot after another. It acts only
// once the log has used half of its room. Writes then spend credit, which the follower's progress earns.
type throttle struct {
	on   atomic.Bool
	held atomic.Int32 // while positive, no entry is proposed

	mu       sync.Mutex
	credit   int64 // bytes; negative after a large entry
	earned   time.Time
	active   time.Time // when a follower that is being rebuilt last made progress
	overruns int
}

// sent records that a follower has received n more bytes of a snapshot, and total in all. For each byte,
// writes may take the room that is left, divided by twice the total. That room then shrinks with the square
// root of the total, so it lasts for a snapshot of any size.
func (t *throttle) sent(n, total, log, room int64) {
	t.earn(int64(float64(n)*float64(max(room*9/10-log, 0))/float64(2*max(total, 1))), log > room/2)
}

// caughtUp records that a follower has received n bytes of the log after its snapshot.
func (t *throttle) caughtUp(n, log, room int64) { t.earn(n/2, log > room/2) }

func (t *throttle) earn(credit int64, tight bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if time.Since(t.active) > throttleForget {
		t.overruns = 0
	}
	t.active = time.Now()
	if !t.on.Swap(tight) {
		t.credit = 0
	}
	t.credit, t.earned = min(t.credit+credit, throttleBurst), time.Now()
}

// overrun records that a log was truncated during a transfer.
func (t *throttle) overrun() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.overruns = min(t.overruns+1, throttleDoublings)
	t.active = time.Now()
}

// sentInVain records the progress of a transfer whose log was truncated. Another one will follow it.
func (t *throttle) sentInVain() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.active = time.Now()
}

// wait returns when the next entry may be proposed.
func (t *throttle) wait(ctx context.Context) {
	if !t.on.Load() && t.held.Load() == 0 {
		return
	}
	for began := time.Now(); t.held.Load() > 0 || t.owes(began); {
		if !poll(ctx) {
			return
		}
	}
}

// poll waits for throttlePoll, and reports false if ctx ends first.
func poll(ctx context.Context) bool {
	select {
	case <-time.After(throttlePoll):
		return true
	case <-ctx.Done():
		return false
	}
}

func (t *throttle) owes(since time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if time.Since(t.earned) > throttleStall {
		t.on.Store(false)
	}
	return t.on.Load() && t.credit < 0 && time.Since(since) < throttleMax<<t.overruns
}

// spend records an entry.
func (t *throttle) spend(bytes int) {
	if t.on.Load() {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.credit -= int64(bytes + entryOverheadBytes)
	}
}
