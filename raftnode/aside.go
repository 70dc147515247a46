package raftnode

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// sideline records that a replica's disk keeps Raft from following its shard (R13). Raft's main loop
// waits for the disk, so it would go on naming a leader that the others have replaced, perhaps
// itself. Meanwhile the replica names none and refuses requests, which then go to other nodes.
type sideline struct {
	stalls atomic.Int32              // writes that have passed their deadline
	left   atomic.Pointer[departure] // nil: it has never stepped aside

	mu     sync.Mutex
	ctx    context.Context // ends when the replica is next sidelined; nil until a request needs it
	cancel context.CancelFunc
}

// departure is the end of a leader's term, known before Raft knows it. It expires, because the
// successor may crash before its election has begun.
type departure struct {
	term  uint64
	until time.Time
}

// next returns a context that ends when the replica is next sidelined. Call it before aside.
func (s *sideline) next() context.Context {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ctx == nil {
		s.ctx, s.cancel = context.WithCancel(context.Background())
	}
	return s.ctx
}

// aside reports whether the replica is sidelined. An only voter never is: no other could serve.
func (r *Replica) aside() bool {
	if r.store.sideline.stalls.Load() > 0 {
		return voters(r.members()) > 1
	}
	if r.mayHaveForked() {
		return true
	}
	left := r.store.sideline.left.Load()
	if left == nil {
		return false
	}
	_, term, leads := r.leading()
	return leads && term == left.term && time.Now().Before(left.until)
}

// stepAside records that another replica stands for election after term.
func (r *Replica) stepAside(term uint64) {
	r.store.sideline.left.Store(&departure{term, time.Now().Add(2 * r.host.opts.Timing.Election)})
	r.dismiss()
}

// dismiss ends the requests that wait at a sidelined replica.
func (r *Replica) dismiss() {
	if !r.aside() {
		return
	}
	s := &r.store.sideline
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ctx != nil {
		s.cancel()
		s.ctx = nil
	}
}

// awaitIndex is WaitApplied that also ends with sidelined.
func (r *Replica) awaitIndex(ctx, sidelined context.Context, index uint64) error {
	if r.machine.Applied().Index >= index {
		return nil
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(sidelined, cancel)()
	err := r.WaitApplied(ctx, index)
	if err != nil && sidelined.Err() != nil {
		return r.errNotLeader()
	}
	return err
}
