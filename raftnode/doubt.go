package raftnode

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/peer"
)

const (
	// doubtPoll is how often a replica in doubt asks the others. doubtLinger is how long the host
	// stays in doubt after its last replica: their logs may contain splits, which create more.
	doubtPoll   = 200 * time.Millisecond
	doubtLinger = 10 * time.Second
)

// doubt is the state of a replica whose node may have forgotten entries and votes (R18).
type doubt struct {
	settled atomic.Uint64            // the call of Doubt up to which it has caught up
	newest  atomic.Pointer[position] // of the logs of all other voters; nil until all have answered
	began   atomic.Pointer[position] // where its own log ended at the start; nil until that is known
}

// hostDoubt is the same for all replicas of a host.
type hostDoubt struct {
	calls atomic.Uint64 // of Doubt
	open  atomic.Bool   // settleDoubts runs
}

// Doubt makes all replicas, and those created soon, assume that they have forgotten what they
// acknowledged, as after the disk was put back to an earlier state (R18).
func (h *Host) Doubt() {
	for _, r := range h.Replicas() {
		r.doubt.newest.Store(nil)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.doubt.calls.Add(1)
	h.openDoubtLocked()
}

func (h *Host) openDoubtLocked() {
	if !h.closing && !h.doubt.open.Swap(true) {
		h.wg.Go(h.settleDoubts)
	}
}

// doubtLateLocked decides about a replica that is created after the doubt has ended. One that starts
// empty may have been here before, and have acknowledged entries.
func (h *Host) doubtLateLocked(r *Replica, empty bool) {
	switch calls := h.doubt.calls.Load(); {
	case calls == 0 || h.doubt.open.Load():
	case empty:
		h.openDoubtLocked()
	default:
		r.doubt.settled.Store(calls)
	}
}

// Doubting reports whether a replica has not caught up since Doubt was called, or has only just.
func (h *Host) Doubting() bool { return h.doubt.open.Load() }

func (h *Host) settleDoubts() {
	for last := time.Now(); ; {
		doubts := h.doubt.calls.Load()
		var round sync.WaitGroup
		for _, r := range h.Replicas() {
			if r.unsettled() {
				last = time.Now()
				round.Go(func() { r.settleDoubt(doubts) })
			}
		}
		round.Wait()
		h.mu.Lock()
		over := time.Since(last) >= doubtLinger && h.doubt.calls.Load() == doubts
		for _, r := range h.replicas {
			over = over && !r.unsettled()
		}
		h.doubt.open.Store(!over)
		h.mu.Unlock()
		if over {
			return
		}
		select {
		case <-time.After(doubtPoll):
		case <-h.ctx.Done():
			return
		}
	}
}

func (r *Replica) inDoubt() bool {
	return r.host.doubt.open.Load() && r.doubt.settled.Load() < r.host.doubt.calls.Load()
}

func (r *Replica) unsettled() bool { return r.inDoubt() && r.failure.Load() == nil }

// settleDoubt ends the doubt if the replica has everything that was acknowledged: it has caught up
// with a leader, or no voter's log is newer than its own.
func (r *Replica) settleDoubt(doubts uint64) {
	ctx, cancel := context.WithTimeout(r.ctx, r.host.opts.Timing.Election)
	defer cancel()
	if _, led := r.Leader(); led {
		if r.ReadIndex(ctx) == nil {
			r.doubt.settled.Store(doubts)
		}
		return
	}
	if _, member := r.member(r.id); !member {
		return // it does not know the voters yet
	}
	newest, err := r.newestLog(ctx)
	if err != nil {
		return
	}
	r.doubt.newest.Store(&newest)
	if own, err := r.logEnd(); err == nil && !own.before(newest) {
		r.doubt.settled.Store(doubts)
	}
}

// newestLog returns where the newest log of the other voters ends, if all of them answer. The replica
// may have forgotten changes of the membership, so it also asks the voters that the others name.
func (r *Replica) newestLog(ctx context.Context) (newest position, err error) {
	asked := map[kv.ServerID]bool{r.id: true}
	for voters := r.voterIDs(); len(voters) > 0; voters = voters[1:] {
		to := voters[0]
		if asked[to] {
			continue
		}
		asked[to] = true
		resp, err := peer.Call(ctx, r.host.opts.Mesh, to.Node, peer.MethodLogEnd, envelope{from: r.id, to: to}.append(nil))
		if err != nil {
			return newest, err
		}
		in := wireReader{rest: resp}
		in.format()
		if end := (position{in.uvarint(), in.uvarint()}); newest.before(end) {
			newest = end
		}
		for len(in.rest) > 0 && !in.failed {
			voters = append(voters, in.serverID())
		}
		if err := in.done("end of a log"); err != nil {
			return newest, err
		}
	}
	return newest, nil
}

// voterIDs returns the voters of the newest configuration.
func (r *Replica) voterIDs() (ids []kv.ServerID) {
	for _, m := range r.members() {
		if m.Voter {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

// handleLogEnd answers from memory with the log's end and the voters. The mark includes what a cut log
// has lost, but lacks the last entries before a crash.
func (r *Replica) handleLogEnd(_ envelope, _ *wireReader, reply func([]byte, error)) error {
	began := r.doubt.began.Load()
	if began == nil {
		return r.errStopped()
	}
	end, applied := *began, r.machine.Applied()
	for _, at := range []position{r.host.marks.get(r.id).end, {applied.Term, applied.Index}} {
		if end.before(at) {
			end = at
		}
	}
	resp := appendUvarint(appendUvarint([]byte{wireFormat}, end.term), end.index)
	for _, id := range r.voterIDs() {
		resp = appendServerID(resp, id)
	}
	reply(resp, nil)
	return nil
}

// mayElect returns an error if the replica must not take part in an election together with another
// node, for a candidate whose log ends at a position (R16, R18).
func (r *Replica) mayElect(with kv.NodeID, candidate position) error {
	if vouched := r.host.opts.Vouched; vouched != nil && !vouched(with) {
		return kv.Errorf(kv.CodeUnavailable, kv.OutcomeNotApplied, "node %s has not heard from node %s whether its data directory is current", r.id.Node, with)
	}
	return r.missesNothingOf(candidate)
}

// doubtProblem returns the problem of a replica in doubt that has no leader, nil for any other.
func (r *Replica) doubtProblem() *kv.Problem {
	if _, led := r.Leader(); led || !r.inDoubt() {
		return nil
	}
	return &kv.Problem{Code: "log-cut-short", Severity: kv.SeverityWarning,
		Summary: "its node was started from an old copy of its data directory; it does not vote until it has heard from a leader or from all other replicas",
		Help:    "start the shard's other nodes"}
}
