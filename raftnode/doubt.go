package raftnode

import (
	"context"
	"math"
	"slices"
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
	settled atomic.Uint64             // the call of Doubt up to which it has caught up
	newest  atomic.Pointer[position]  // of the logs of all other voters; nil until all have answered
	began   atomic.Pointer[position]  // where its own log ended at the start; nil until that is known
	floor   atomic.Pointer[termFloor] // nil until the other voters have named their terms
	led     atomic.Uint64             // the newest term in which it has led, since dropOwnEntries
}

// termFloor is the newest term in which a replica may have cast a vote that it has forgotten.
type termFloor struct {
	term   uint64
	doubts uint64 // the call of Doubt for which it was found
}

// hostDoubt is the same for all replicas of a host.
type hostDoubt struct {
	calls atomic.Uint64 // of Doubt
	open  atomic.Bool   // settleDoubts runs
}

// Doubt makes all replicas, and those created soon, assume that they have forgotten what they
// acknowledged, as after the disk or the whole machine was put back to an earlier state (R18).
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
	if r.mayHaveForked() {
		r.tell(r.dropOwnEntries) // if the queue is full, the next round asks again
		return
	}
	ctx, cancel := context.WithTimeout(r.ctx, r.host.opts.Timing.Election)
	defer cancel()
	if _, led := r.Leader(); led {
		// Each majority that this replica may have been part of must include one that answers.
		voters := r.voterIDs()
		if r.ReadIndex(ctx) == nil && r.learnFloor(ctx, doubts, voters, (len(voters)+1)/2) {
			r.doubt.settled.Store(doubts)
		}
		return
	}
	if _, member := r.member(r.id); !member {
		return // it does not know the voters yet
	}
	newest, voters, err := r.newestLog(ctx)
	if err != nil || !r.learnFloor(ctx, doubts, voters, len(voters)) {
		return
	}
	r.doubt.newest.Store(&newest)
	if own, err := r.logEnd(); err == nil && !own.before(newest) {
		r.doubt.settled.Store(doubts)
	}
}

// learnFloor asks the other voters for their terms, and reports whether enough have answered: need, or
// all of them. A candidate stores its term before it asks for votes, even if it never writes an entry.
func (r *Replica) learnFloor(ctx context.Context, doubts uint64, voters []kv.ServerID, need int) bool {
	if floor := r.doubt.floor.Load(); floor != nil && floor.doubts == doubts {
		return true
	}
	others := slices.DeleteFunc(voters, func(id kv.ServerID) bool { return id == r.id })
	answers := make(chan termsAnswer, len(others))
	for _, id := range others {
		r.host.terms.ask(id, func(a termsAnswer) { answers <- a })
	}
	floor, answered := &termFloor{doubts: doubts}, 0
	for range others {
		select {
		case a := <-answers:
			if floor.term = max(floor.term, a.term); a.answered {
				answered++
			}
		case <-ctx.Done():
			return false
		}
	}
	end, err := r.logEnd()
	if err != nil || answered < min(need, len(others)) {
		return false
	}
	if end.term < floor.term { // no entry would keep it from voting in that term after a restart (R16)
		r.host.marks.change(r.id, func(k *mark) { k.voted = max(k.voted, floor.term) })
	}
	r.doubt.floor.Store(floor)
	return true
}

// mayVoteIn returns an error if the replica may have voted in a term, and forgotten it.
func (r *Replica) mayVoteIn(term uint64) error {
	if floor := r.doubt.floor.Load(); floor != nil && term <= floor.term {
		return kv.Errorf(kv.CodeUnavailable, kv.OutcomeNotApplied, "replica %s may have forgotten a vote in term %d", r.id, term)
	}
	return nil
}

// mayHaveForked reports whether the doubt began after the replica had led. Its machine may have been put
// back with its memory. Then it has given indexes of its term to entries a second time, and no other
// replica could tell those from the first.
func (r *Replica) mayHaveForked() bool {
	return r.inDoubt() && r.doubt.led.Load() != 0 && voters(r.members()) > 1
}

// dropOwnEntries ends the replica's leadership, and removes the entries that it has proposed and not
// applied. Another voter has those that are committed. Only the supervisor calls it.
func (r *Replica) dropOwnEntries() {
	if !r.mayHaveForked() {
		return
	}
	r.restartInstance("its node may have been put back to an earlier state", func() error {
		r.store.own.wait(math.MaxUint64)
		last, err := r.store.LastIndex()
		kept := last
		for ; err == nil && kept > r.machine.Applied().Index; kept-- {
			var at position
			if at, err = r.positionAt(kept); at.term != r.doubt.led.Load() {
				break
			}
		}
		if err == nil && kept < last {
			err = r.store.DeleteRange(kept+1, last)
		}
		r.doubt.led.Store(0)
		return err
	})
}

// newestLog returns where the newest log of the other voters ends, and those voters, if all of them
// answer. The replica may have forgotten changes of the membership, so it also asks the voters that the
// others name.
func (r *Replica) newestLog(ctx context.Context) (newest position, others []kv.ServerID, err error) {
	asked := map[kv.ServerID]bool{r.id: true}
	for voters := r.voterIDs(); len(voters) > 0; voters = voters[1:] {
		to := voters[0]
		if asked[to] {
			continue
		}
		asked[to], others = true, append(others, to)
		resp, err := peer.Call(ctx, r.host.opts.Mesh, to.Node, peer.MethodLogEnd, envelope{from: r.id, to: to}.append(nil))
		if err != nil {
			return newest, nil, err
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
			return newest, nil, err
		}
	}
	return newest, others, nil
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

// vouchedBy returns an error while replicas must not exchange messages with those of another node (R18).
func (h *Host) vouchedBy(node kv.NodeID) error {
	if vouched := h.opts.Vouched; vouched != nil && !vouched(node) {
		return kv.Errorf(kv.CodeUnavailable, kv.OutcomeNotApplied,
			"node %s is out of reach, or has not yet confirmed that the data directory of node %s is current", node, h.opts.Node)
	}
	return nil
}

// mayTalkTo is vouchedBy for one replica.
func (r *Replica) mayTalkTo(node kv.NodeID) error {
	if err := r.host.vouchedBy(node); err != nil || !r.mayHaveForked() {
		return err
	}
	return r.errMute()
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
