package raftnode

import (
	"context"
	"sync"
	"time"

	"github.com/quorate-db/quorate/raftnode/internal/standing"
)

// sideline ends the requests that wait at a replica when it may no longer serve them (R13). They then go
// to other nodes.
type sideline struct {
	asked time.Time // when Replica.yield last asked a voter to stand; owned by Host.watchDisk

	mu     sync.Mutex
	ctx    context.Context // ends when the replica is next sidelined; nil until a request needs it
	cancel context.CancelFunc
}

// next returns a context that ends when the replica is next sidelined. Call it before Replica.sidelined.
func (s *sideline) next() context.Context {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ctx == nil {
		s.ctx, s.cancel = context.WithCancel(context.Background())
	}
	return s.ctx
}

// sidelined reports whether the replica is sidelined: it names no leader and refuses requests.
func (r *Replica) sidelined() bool { return r.standing.get().MayServe(facts{r}) != standing.Allowed }

// stepAside records that another replica stands for election after term.
func (r *Replica) stepAside(term uint64) {
	r.standing.note(standing.Event{Kind: standing.StepAside, Term: term, Time: time.Now().Add(2 * r.host.opts.Timing.Election)})
	r.sideline.end() // also if Raft has stepped down already: they may wait for the machine
}

// endWaitingRequests ends the requests that wait at a sidelined replica.
func (r *Replica) endWaitingRequests() {
	if r.sidelined() {
		r.sideline.end()
	}
}

func (s *sideline) end() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ctx != nil {
		s.cancel()
		s.ctx = nil
	}
}

// awaitIndex is WaitApplied that also ends with sidelined.
func (q *reader) awaitIndex(ctx, sidelined context.Context, index uint64) error {
	if q.r.machine.Applied().Index >= index {
		return nil
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(sidelined, cancel)()
	err := q.r.WaitApplied(ctx, index)
	if err != nil && sidelined.Err() != nil {
		return q.r.errNotLeader()
	}
	return err
}
