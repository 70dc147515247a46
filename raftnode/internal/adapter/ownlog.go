package adapter

import (
	"sync"

	"github.com/hashicorp/raft"
)

// ownWrite is the write of a leader's own entry to its own log. Followers receive the entry
// meanwhile, so a commit takes the time of one sync instead of two. The library already counts the
// leader's copy then, so others must not see the effect before the write has ended
// (protocols.md rule 23: a leader's copy counts when it is on disk).
//
// At most one write is under way. Any later one waits for it.
type ownWrite struct {
	mu    sync.Mutex
	entry *raft.Log     // nil: there is no write. After a failure it stays.
	done  chan struct{} // closed when the write has ended
}

// start runs a write in the background.
func (w *ownWrite) start(entry *raft.Log, write func() error) {
	done := make(chan struct{})
	w.mu.Lock()
	w.entry, w.done = entry, done
	w.mu.Unlock()
	go func() {
		defer close(done)
		if write() != nil {
			return
		}
		w.mu.Lock()
		w.entry = nil
		w.mu.Unlock()
	}()
}

// wait returns when no entry up to an index is being written.
func (w *ownWrite) wait(index uint64) {
	w.mu.Lock()
	entry, done := w.entry, w.done
	w.mu.Unlock()
	if entry != nil && entry.Index <= index {
		<-done
	}
}

// running returns the entry that is being written, nil if there is none.
func (w *ownWrite) running() *raft.Log {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.entry
}

// durable returns the last index up to a given one that is on disk.
func (w *ownWrite) durable(index uint64) uint64 {
	if entry := w.running(); entry != nil {
		return min(index, entry.Index-1)
	}
	return index
}
