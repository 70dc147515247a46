package engine

import (
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quorate-db/quorate/internal/pebblepace"
)

// Pebble repeats a failed flush or compaction immediately, as fast as the processor allows.
// With a full disk that would occupy a core and fill the rest of the disk with log lines.
const (
	paceMin = 50 * time.Millisecond
	paceMax = time.Second
	// paceLogEvery is how often a failure that lasts is logged.
	paceLogEvery = time.Minute
)

// errFlushFailed is why a Flush gave up; what was to be flushed still is.
var errFlushFailed = errors.New("engine: a flush failed and will be tried again")

// pace slows down the repetition of background work that fails, logs such failures
// rarely, and wakes the callers that wait for a flush when it fails.
type pace struct {
	log *slog.Logger

	mu          sync.Mutex
	flushes     int           // flushes that failed in a row
	before      int           // flushes as of before the last FlushEnd
	ended       error         // what the last FlushEnd reported
	compactions int           // compactions that failed in a row
	damaged     bool          // a compaction has met damage, and none has succeeded since
	failed      chan struct{} // closed at the next failure of a flush
	logged      time.Time     // the last failure that was logged; zero: none since the last success
}

func newPace(log *slog.Logger) *pace { return &pace{log: log, failed: make(chan struct{})} }

// flushEnded records the end of a flush. An error need not be a failure: Pebble also
// reports one for a flush that had nothing to write. Pebble calls fail with the same
// error right after it if the flush did fail.
func (p *pace) flushEnded(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.before, p.flushes, p.ended = p.flushes, 0, err
	p.recoveredLocked()
}

// compactionEnded records the end of a compaction. fail follows if it failed.
func (p *pace) compactionEnded(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err == nil {
		p.compactions, p.damaged = 0, false
		p.recoveredLocked()
	}
}

func (p *pace) recoveredLocked() {
	if p.ended == nil && p.flushes+p.compactions == 0 && !p.damaged && !p.logged.IsZero() {
		p.logged = time.Time{}
		p.log.Info("background work succeeds again")
	}
}

// fail records a failed flush or compaction. Only a failed flush wakes the callers that wait
// for one: a compaction that finds no space does not keep a flush from succeeding.
func (p *pace) fail(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ended != nil && errors.Is(err, p.ended) {
		p.flushes, p.ended = p.before+1, nil
		close(p.failed)
		p.failed = make(chan struct{})
	} else if pebblepace.Unreadable(err) {
		p.damaged = true // pebblepace delays the repetition; other compactions must not wait for each table
	} else {
		p.compactions++
	}
	if now := time.Now(); p.logged.IsZero() || now.Sub(p.logged) >= paceLogEvery {
		p.logged = now
		p.log.Error("a flush or compaction failed; retrying until it succeeds", "err", err.Error()) // without its stack trace
	}
}

// nextFailure returns a channel that is closed when the next flush fails.
func (p *pace) nextFailure() <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.failed
}

// flushFails reports whether the last flush failed.
func (p *pace) flushFails() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.flushes > 0
}

// delay returns how long the next attempt must wait. A flush does not wait for compactions that fail:
// it needs less room than they do.
func (p *pace) delay(flush bool) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	failures := p.flushes
	if !flush {
		failures = max(failures, p.compactions)
	}
	if failures == 0 {
		return 0
	}
	return min(paceMin<<min(failures-1, 10), paceMax)
}

// pacedFS delays the first step of a flush or compaction, which creates a file, after a
// failure. Pebble holds no locks there.
type pacedFS struct {
	FS
	pace *pace
}

func (f pacedFS) Create(name string, category vfs.DiskWriteCategory) (File, error) {
	if holdsData(name) {
		if d := f.pace.delay(category == categoryFlush); d > 0 {
			time.Sleep(d)
		}
	}
	return f.FS.Create(name, category)
}

// Unwrap implements vfs.FS.
func (f pacedFS) Unwrap() FS { return f.FS }
