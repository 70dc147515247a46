package raftnode

import (
	"context"
	"encoding/binary"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate-db/quorate/internal/task"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/internal/standing"
	"github.com/quorate-db/quorate/raftnode/internal/wire"
	"github.com/quorate-db/quorate/raftnode/peer"
)

const (
	// doubtPoll is how often a replica in doubt asks the others. doubtLinger is how long the host
	// stays in doubt after its last replica: their logs may contain splits, which create more.
	doubtPoll   = 200 * time.Millisecond
	doubtLinger = 10 * time.Second
)

// hostDoubt numbers the doubts of a host's replicas (R18).
type hostDoubt struct {
	calls atomic.Uint64 // of Doubt
	open  atomic.Bool   // settleDoubts runs
}

// doubter ends the doubt of one replica.
type doubter struct{ r *Replica }

// Doubt makes all replicas, and those created soon, assume that they have forgotten what they
// acknowledged, as after the disk or the whole machine was put back to an earlier state (R18).
func (h *Host) Doubt() {
	h.mu.Lock()
	defer h.mu.Unlock()
	e := standing.Event{Kind: standing.BeginDoubt, Doubt: h.doubt.calls.Add(1)}
	for _, r := range h.replicas.byShard {
		r.standing.note(e)
	}
	h.openDoubtLocked()
}

func (h *Host) openDoubtLocked() {
	if !h.closing && !h.doubt.open.Swap(true) {
		h.wg.Go(h.settleDoubts)
	}
}

// doubtLateLocked decides about a replica that is created after Doubt was called. Even if the doubt has
// ended, one that starts empty may have been here before, and have acknowledged entries.
func (h *Host) doubtLateLocked(r *Replica, empty bool) {
	if calls := h.doubt.calls.Load(); calls > 0 && (empty || h.doubt.open.Load()) {
		r.standing.note(standing.Event{Kind: standing.BeginDoubt, Doubt: calls})
		h.openDoubtLocked()
	}
}

// Doubting reports whether a replica has not caught up since Doubt was called, or has only just.
func (h *Host) Doubting() bool { return h.doubt.open.Load() }

func (h *Host) settleDoubts() {
	for last := time.Now(); ; {
		doubts := h.doubt.calls.Load()
		var round sync.WaitGroup
		for _, r := range h.Replicas() {
			if (doubter{r}).unsettled() {
				last = time.Now()
				round.Go(func() { doubter{r}.settle(doubts) })
			}
		}
		round.Wait()
		h.mu.Lock()
		over := time.Since(last) >= doubtLinger && h.doubt.calls.Load() == doubts
		for _, r := range h.replicas.byShard {
			over = over && !doubter{r}.unsettled()
		}
		h.doubt.open.Store(!over)
		h.mu.Unlock()
		if over {
			return
		}
		if !task.Pause(h.ctx, doubtPoll) {
			return
		}
	}
}

func (d doubter) unsettled() bool {
	s := d.r.standing.get()
	return s.InDoubt() && s.Failure() == nil
}

// settle ends the doubt if the replica has everything that was acknowledged: it has caught up
// with a leader, or no voter's log is newer than its own.
func (d doubter) settle(doubts uint64) {
	r := d.r
	if r.standing.get().Forked(facts{r}) {
		r.enqueue(d.dropOwnEntries) // if the queue is full, the next round asks again
		return
	}
	ctx, cancel := context.WithTimeout(r.ctx, r.host.opts.Timing.Election)
	defer cancel()
	if _, led := r.servingLeader(); led {
		// Each majority that this replica may have been part of must include one that answers.
		voters := r.voterIDs()
		if r.ReadIndex(ctx) == nil && d.learnFloor(ctx, doubts, voters, (len(voters)+1)/2) {
			r.standing.note(standing.Event{Kind: standing.Settle, Doubt: doubts})
		}
		return
	}
	if _, member := r.member(r.id); !member {
		return // it does not know the voters yet
	}
	newest, voters, err := d.newestLog(ctx)
	if err != nil || !d.learnFloor(ctx, doubts, voters, len(voters)) {
		return
	}
	r.standing.note(standing.Event{Kind: standing.LearnLogs, Position: newest.forStanding()})
	if own, err := r.store.logEnd(); err == nil && !own.before(newest) {
		r.standing.note(standing.Event{Kind: standing.Settle, Doubt: doubts})
	}
}

// learnFloor asks the other voters for their terms, and reports whether enough have answered: need, or
// all of them. A candidate stores its term before it asks for votes, even if it never writes an entry.
func (d doubter) learnFloor(ctx context.Context, doubts uint64, voters []kv.ServerID, need int) bool {
	r := d.r
	if r.standing.get().KnowsFloor(doubts) {
		return true
	}
	others := slices.DeleteFunc(voters, func(id kv.ServerID) bool { return id == r.id })
	answers := make(chan probeResult, len(others))
	for _, id := range others {
		r.host.prober.ask(id, func(a probeResult) { answers <- a })
	}
	floor, answered := uint64(0), 0
	for range others {
		select {
		case a := <-answers:
			if floor = max(floor, a.term); a.answered {
				answered++
			}
		case <-ctx.Done():
			return false
		}
	}
	end, err := r.store.logEnd()
	if err != nil || answered < min(need, len(others)) {
		return false
	}
	if end.term < floor { // no entry would keep it from voting in that term after a restart (R16)
		r.host.marks.change(r.id, func(k *mark) { k.voted = max(k.voted, floor) })
	}
	r.standing.note(standing.Event{Kind: standing.LearnTerms, Term: floor, Doubt: doubts})
	return true
}

// dropOwnEntries ends the replica's leadership, and removes the entries that it has proposed and not
// applied. Another voter has those that are committed. Only the supervisor calls it.
func (d doubter) dropOwnEntries() {
	r := d.r
	if !r.standing.get().Forked(facts{r}) {
		return
	}
	r.restartInstance("its node may have been put back to an earlier state", func() error {
		r.store.AwaitWrite()
		last, err := r.store.LastIndex()
		kept := last
		for ; err == nil && kept > r.machine.Applied().Index; kept-- {
			var at position
			if at, err = r.store.positionAt(kept); at.term != r.standing.get().Led() {
				break
			}
		}
		if err == nil && kept < last {
			err = r.store.DeleteRange(kept+1, last)
		}
		r.standing.on(standing.DropOwnEntries)
		return err
	})
}

// newestLog returns where the newest log of the other voters ends, and those voters, if all of them
// answer. The replica may have forgotten changes of the membership, so it also asks the voters that the
// others name.
func (d doubter) newestLog(ctx context.Context) (newest position, others []kv.ServerID, err error) {
	r := d.r
	asked := map[kv.ServerID]bool{r.id: true}
	for voters := r.voterIDs(); len(voters) > 0; voters = voters[1:] {
		to := voters[0]
		if asked[to] {
			continue
		}
		asked[to], others = true, append(others, to)
		resp, err := peer.Call(ctx, r.host.opts.Mesh, to.Node, peer.MethodLogEnd, wire.Envelope{From: r.id, To: to}.Append(nil))
		if err != nil {
			return newest, nil, err
		}
		in := wire.NewReader(resp)
		in.Format()
		if end := (position{in.Uvarint(), in.Uvarint()}); newest.before(end) {
			newest = end
		}
		for len(in.Rest) > 0 && !in.Failed {
			voters = append(voters, in.ServerID())
		}
		if err := in.Done("end of a log"); err != nil {
			return newest, nil, err
		}
	}
	return newest, others, nil
}

// handleLogEnd answers from memory with the log's end and the voters. The mark includes what a cut log
// has lost, but lacks the last entries before a crash.
func (r *Replica) handleLogEnd(_ wire.Envelope, _ *wire.Reader, reply func([]byte, error)) error {
	began := r.logBegan.Load()
	if began == nil {
		return r.errStopped()
	}
	end, applied := *began, r.machine.Applied()
	for _, at := range []position{r.host.marks.get(r.id).end, {applied.Term, applied.Index}} {
		if end.before(at) {
			end = at
		}
	}
	resp := binary.AppendUvarint(binary.AppendUvarint([]byte{wire.Format}, end.term), end.index)
	for _, id := range r.voterIDs() {
		resp = wire.AppendServerID(resp, id)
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

// problem returns the problem of a replica in doubt that has no leader, nil for any other.
func (d doubter) problem() *kv.Problem {
	if _, led := d.r.servingLeader(); led || !d.r.standing.get().InDoubt() || !d.r.host.Doubting() {
		return nil
	}
	return &kv.Problem{Code: "log-cut-short", Severity: kv.SeverityWarning,
		Summary: "its node was started from an old copy of its data directory; it does not vote until it has heard from a leader or from all other replicas",
		Help:    "start the shard's other nodes"}
}
