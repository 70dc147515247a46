// Package pebblepace keeps Pebble from spinning on a damaged table. Pebble repeats background work that
// cannot read one at once, which would occupy a core until the table is repaired.
package pebblepace

import (
	"errors"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

const (
	pause = 200 * time.Millisecond
	// endedKept is more than the flushes and compactions that can run at once.
	endedKept = 8
)

// Apply sets the scheduler of compactions, and wraps the listener's FlushEnd, CompactionEnd and
// BackgroundError, which must be set. The options then serve one database.
func Apply(opts *pebble.Options) {
	// This is Pebble's default scheduler without its goroutine, which wakes ten times a second and leaks
	// when Open fails. A further concurrent compaction then begins when one ends.
	p := &pacer{CompactionScheduler: pebble.NewConcurrencyLimitSchedulerWithNoPeriodicGrantingForTest(), closed: make(chan struct{})}
	opts.Experimental.CompactionScheduler = p
	l, inner := opts.EventListener, *opts.EventListener
	l.FlushEnd = func(info pebble.FlushInfo) { p.end(info.Err); inner.FlushEnd(info) }
	l.CompactionEnd = func(info pebble.CompactionInfo) { p.end(info.Err); inner.CompactionEnd(info) }
	l.BackgroundError = func(err error) {
		inner.BackgroundError(err)
		// Pebble holds its lock while it reports a flush or compaction, but not while it reports that it
		// could not read a table's statistics.
		if Unreadable(err) && !p.hasEnded(err) {
			p.wait(pause)
		}
	}
}

// Unreadable reports whether err means that a file does not return what was written to it. A disk
// answers EIO for a bad block.
func Unreadable(err error) bool {
	return pebble.IsCorruptionError(err) || errors.Is(err, syscall.EIO)
}

// pacer is a scheduler whose compactions keep their turn for a while after one has met damage.
type pacer struct {
	pebble.CompactionScheduler
	closed chan struct{}

	mu    sync.Mutex
	ended []error // of the latest flushes and compactions that met damage
	until time.Time
}

func (p *pacer) end(err error) {
	if Unreadable(err) {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.ended, p.until = append(p.ended[max(0, len(p.ended)-endedKept):], err), time.Now().Add(pause)
	}
}

func (p *pacer) hasEnded(err error) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.ContainsFunc(p.ended, func(e error) bool { return errors.Is(err, e) })
}

func (p *pacer) wait(d time.Duration) {
	if d > 0 {
		select {
		case <-time.After(d):
		case <-p.closed:
		}
	}
}

func (p *pacer) Register(goroutines int, db pebble.DBForCompaction) {
	p.CompactionScheduler.Register(goroutines, pacedDB{db, p})
}

func (p *pacer) Unregister() {
	close(p.closed)
	p.CompactionScheduler.Unregister()
}

func (p *pacer) TrySchedule() (bool, pebble.CompactionGrantHandle) {
	ok, handle := p.CompactionScheduler.TrySchedule()
	return ok, turn{handle, p}
}

type pacedDB struct {
	pebble.DBForCompaction
	pacer *pacer
}

func (d pacedDB) Schedule(handle pebble.CompactionGrantHandle) bool {
	return d.DBForCompaction.Schedule(turn{handle, d.pacer})
}

// turn is the permission for one compaction.
type turn struct {
	pebble.CompactionGrantHandle
	pacer *pacer
}

// Done is called without Pebble's lock.
func (t turn) Done() {
	t.pacer.mu.Lock()
	until := t.pacer.until
	t.pacer.mu.Unlock()
	t.pacer.wait(time.Until(until))
	t.CompactionGrantHandle.Done()
}
