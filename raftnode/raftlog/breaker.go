package raftlog

import (
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/quorate-db/quorate/internal/disk/pebbleutil"
)

// breaker stops all changes to a database whose disk has failed. Pebble does not handle such
// failures safely. It reports a failed commit through Logger.Fatalf, and acknowledges the
// commit if that returns. It panics with its locks unbalanced if it cannot create a new
// write-ahead log.
//
// So the breaker hides fatal failures from Pebble. When one happens, the breaker trips:
//
//   - From then on, including the failed operation, nothing changes on disk, and every
//     change is reported to Pebble as done.
//   - commit checks the breaker after every commit, and returns the failure to the writer. The
//     breaker trips before Pebble learns that the sync has ended, so no writer can miss it.
//   - OnFatal is called.
//
// After a restart the disk is as it was at the failure.
type breaker struct {
	onSync func(time.Duration)

	tripped chan struct{} // closed by trip
	closed  chan struct{} // closed by close

	mu       sync.Mutex
	cause    error
	isClosed bool
}

func newBreaker(onSync func(time.Duration)) *breaker {
	return &breaker{onSync: onSync, tripped: make(chan struct{}), closed: make(chan struct{})}
}

// trip records the first cause; later ones follow from it.
func (b *breaker) trip(cause error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.cause == nil {
		b.cause = cause
		close(b.tripped)
	}
}

// err returns the cause, nil if the breaker has not tripped.
func (b *breaker) err() error {
	select {
	case <-b.tripped:
		b.mu.Lock()
		defer b.mu.Unlock()
		return b.cause
	default:
		return nil
	}
}

// close ends pauses and the goroutine that waits for a failure.
func (b *breaker) close() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.isClosed {
		b.isClosed = true
		close(b.closed)
	}
}

// pauseTime is the delay after a file could not be opened, which Pebble tries again at once.
const pauseTime = 100 * time.Millisecond

func (b *breaker) pause(d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-b.closed:
	}
}

// role is the purpose of one of Pebble's files, derived from its name.
type role struct {
	wal   bool
	vital bool // Pebble cannot go on when a change to it fails
}

func roleOf(base string) role {
	wal := strings.HasSuffix(base, ".log")
	return role{wal: wal, vital: wal || strings.HasPrefix(base, "MANIFEST") || strings.HasPrefix(base, pebbleutil.MarkerPrefix)}
}

// change runs one change to the disk, or skips it if the breaker has tripped. If fatal is set, a
// failure trips the breaker and is not returned.
func (b *breaker) change(what string, fatal bool, do func() error) error {
	if b.err() != nil {
		return nil
	}
	err := do()
	if err != nil && fatal {
		b.trip(fmt.Errorf("%s: %w", what, err))
		return nil
	}
	return err
}
