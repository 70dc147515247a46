package pebbleutil

import (
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

const (
	delayMin = 50 * time.Millisecond
	delayMax = time.Second
	// damagePause is the pause after work that could not read a table.
	damagePause = 200 * time.Millisecond
	// damageKept is more than the flushes and compactions that can run at once.
	damageKept = 8
	// logEvery is how often a failure that lasts is logged.
	logEvery = time.Minute
)

// Brake slows down the background work of one database while that work fails. Pebble repeats it at
// once, which would occupy a core and fill the rest of the disk with log lines.
//
// The brake may wait only where Pebble holds no lock, or reads and writes would wait too:
//
//   - After a failed write, as on a full disk, the next attempt waits when it creates a table. The
//     delay doubles with each failure in a row.
//   - A compaction that meets a damaged table may never create one. It waits when it returns its
//     grant to the scheduler.
//   - The job that reads the statistics of tables waits when it reports its error.
type Brake struct {
	log    *slog.Logger
	prefix string        // of log messages
	closed chan struct{} // closed with the database

	mu          sync.Mutex
	flushes     int           // flushes that failed in a row
	before      int           // flushes as of before the last FlushEnd
	ended       error         // what the last FlushEnd reported
	compactions int           // compactions that failed in a row
	failing     bool          // see WorkFails
	failed      chan struct{} // closed at the next failure of a flush
	logged      time.Time     // the last failure that was logged; zero: none since the last success

	damaged     bool      // a compaction has met damage, and none has succeeded since
	damage      []error   // of the latest flushes and compactions that met damage
	damageUntil time.Time // the end of the pause after the last of them
}

// NewBrake returns a brake whose log messages begin with prefix.
func NewBrake(log *slog.Logger, prefix string) *Brake {
	return &Brake{log: log, prefix: prefix, closed: make(chan struct{}), failed: make(chan struct{})}
}

// Install wraps the file system and the event listener of opts, which must be set, and sets the
// scheduler of compactions. The options can then be used to open a database once.
func (b *Brake) Install(opts *pebble.Options) {
	opts.FS = brakedFS{opts.FS, b}
	// This is Pebble's default scheduler without its goroutine, which wakes ten times a second and
	// leaks when Open fails. A further concurrent compaction then begins when one ends.
	scheduler := pebble.NewConcurrencyLimitSchedulerWithNoPeriodicGrantingForTest()
	opts.Experimental.CompactionScheduler = brakedScheduler{scheduler, b}

	listener := opts.EventListener
	inner := *listener
	inner.EnsureDefaults(opts.Logger)
	listener.FlushEnd = func(info pebble.FlushInfo) {
		b.flushEnded(info.Err)
		inner.FlushEnd(info)
	}
	listener.CompactionEnd = func(info pebble.CompactionInfo) {
		b.compactionEnded(info.Err)
		inner.CompactionEnd(info)
	}
	listener.BackgroundError = func(err error) {
		inner.BackgroundError(err)
		b.fail(err)
		if b.fromStatistics(err) {
			b.wait(damagePause)
		}
	}
}

// flushEnded records the end of a flush. An error need not be a failure: Pebble also
// reports one for a flush that had nothing to write. Pebble calls fail with the same
// error right after it if the flush did fail.
func (b *Brake) flushEnded(err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.workEndedLocked(err)
	b.before, b.flushes, b.ended = b.flushes, 0, err
	b.recoveredLocked()
}

// compactionEnded records the end of a compaction. fail follows if it failed.
func (b *Brake) compactionEnded(err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.workEndedLocked(err)
	if err == nil {
		b.compactions, b.damaged = 0, false
		b.recoveredLocked()
	}
}

func (b *Brake) workEndedLocked(err error) {
	b.failing = false
	if Unreadable(err) {
		b.damage = append(b.damage[max(0, len(b.damage)-damageKept):], err)
		b.damageUntil = time.Now().Add(damagePause)
	}
}

func (b *Brake) recoveredLocked() {
	if b.ended == nil && b.flushes+b.compactions == 0 && !b.damaged && !b.logged.IsZero() {
		b.logged = time.Time{}
		b.log.Info(b.prefix + "background work succeeds again")
	}
}

// fail records a failed flush or compaction. Only a failed flush wakes the callers that wait
// for one: a compaction that finds no space does not keep a flush from succeeding.
func (b *Brake) fail(err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !Unreadable(err) {
		b.failing = true
	}
	if b.ended != nil && errors.Is(err, b.ended) {
		b.flushes, b.ended = b.before+1, nil
		close(b.failed)
		b.failed = make(chan struct{})
	} else if Unreadable(err) {
		b.damaged = true // the scheduler delays the repetition; other compactions must not wait for each table
	} else {
		b.compactions++
	}
	if now := time.Now(); b.logged.IsZero() || now.Sub(b.logged) >= logEvery {
		b.logged = now
		b.log.Error(b.prefix+"a flush or compaction failed; retrying until it succeeds",
			"err", err.Error()) // without its stack trace
	}
}

// NextFlushFailure returns a channel that is closed when the next flush fails.
func (b *Brake) NextFlushFailure() <-chan struct{} {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.failed
}

// FlushFails reports whether the last flush failed.
func (b *Brake) FlushFails() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.flushes > 0
}

// WorkFails reports whether the last flush or compaction failed, and not because of damage.
func (b *Brake) WorkFails() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.failing
}

// delay returns how long the next attempt must wait. A flush does not wait for compactions that fail:
// it needs less room than they do.
func (b *Brake) delay(flush bool) time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()
	failures := b.flushes
	if !flush {
		failures = max(failures, b.compactions)
	}
	if failures == 0 {
		return 0
	}
	return min(delayMin<<min(failures-1, 10), delayMax)
}

// damageDelay returns the rest of the pause after damage.
func (b *Brake) damageDelay() time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()
	return time.Until(b.damageUntil)
}

// fromStatistics reports whether err is damage that no flush or compaction has ended with. Pebble
// holds its lock while it reports those.
func (b *Brake) fromStatistics(err error) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	same := func(ended error) bool { return errors.Is(err, ended) }
	return Unreadable(err) && !slices.ContainsFunc(b.damage, same)
}

func (b *Brake) wait(d time.Duration) {
	if d > 0 {
		select {
		case <-time.After(d):
		case <-b.closed:
		}
	}
}
