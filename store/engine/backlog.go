package engine

import (
	"sync"
	"sync/atomic"

	"github.com/quorate-db/quorate/internal/disk/pebbleutil"
)

// backlog makes commits wait while level 0 has l0Max layers. Pebble's own limit would also apply while
// compactions fail at a bad block. Then all writes would wait for ever, and so would the repair.
type backlog struct {
	// layers is at least the number of layers: it counts each flush and ingestion since the last
	// measurement, which takes Pebble's locks.
	layers  atomic.Int64
	futile  atomic.Bool // the last compaction met damage
	failed  atomic.Bool // one has since isolate last acted
	stalled atomic.Bool // that commits wait has been logged

	mu    sync.Mutex
	ended chan struct{} // closed when the next compaction ends; nil while no commit waits
}

// compactionEnded is called under Pebble's lock.
func (b *backlog) compactionEnded(err error) {
	futile := pebbleutil.Unreadable(err)
	if b.futile.Store(futile); futile {
		b.failed.Store(true)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.ended != nil {
		close(b.ended)
		b.ended = nil
	}
}

func (b *backlog) nextCompaction() <-chan struct{} {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.ended == nil {
		b.ended = make(chan struct{})
	}
	return b.ended
}

// awaitCompactions returns when level 0 has room, or waiting for that is futile.
func (e *pebbleEngine) awaitCompactions() {
	b, waited := &e.backlog, false
	for b.layers.Load() >= l0Max {
		ended, bound := b.nextCompaction(), b.layers.Load()
		if b.futile.Load() {
			break
		}
		if layers := e.layers(); layers < l0Max {
			b.layers.CompareAndSwap(bound, layers)
			break
		}
		if !waited && b.stalled.CompareAndSwap(false, true) {
			e.log.Warn("writes stall", "reason", "level 0 is full")
		}
		waited = true
		<-ended
	}
	if waited && b.stalled.CompareAndSwap(true, false) {
		e.log.Info("writes continue")
	}
}

func (e *pebbleEngine) layers() int64 { return int64(e.db.Metrics().Levels[0].Sublevels) }
