package raftnode

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/quorate-db/quorate/internal/task"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/internal/adapter"
)

// promoteLagMax is how many entries a learner may be behind when it is given a
// vote: from then on the shard's writes may have to wait for it. It must have the
// newest configuration in any case: without one it cannot lead (R3).
const promoteLagMax = 64

// promoteWait bounds how long a learner, polled every promotePoll, may take to catch up.
const (
	promoteWait = time.Second
	promotePoll = 20 * time.Millisecond
)

// transfers is what a replica knows of leadership transfers that it asked for.
type transfers struct {
	change *semaphore.Weighted // one change of membership at a time

	mu     sync.Mutex
	active int
	ended  time.Time // when the last one did
}

// change runs one configuration change and waits until it is committed.
func (r *Replica) change(ctx context.Context, id kv.ServerID, commit func(*adapter.Instance, kv.ServerID, time.Duration) error) error {
	inst, _, leads := r.leading()
	if !leads {
		return r.errNotLeader()
	}
	timeout := kv.RequestTimeoutMax
	if deadline, ok := ctx.Deadline(); ok {
		timeout = max(time.Until(deadline), time.Millisecond)
	}
	if !inst.Begin() {
		return r.errStopped()
	}
	done := make(chan error, 1)
	r.wg.Add(1)
	go func() {
		defer r.wg.Done()
		defer inst.End()
		done <- commit(inst, id, timeout)
	}()
	select {
	case err := <-done:
		if errors.Is(err, adapter.ErrTransferring) {
			r.transferRefused()
		}
		return err
	case <-ctx.Done():
		return withShard(r.id, kv.Errorf(kv.CodeOutcomeUnknown, kv.OutcomeUnknown,
			"replica %s: the change of members is not committed: %w", r.id, context.Cause(ctx)))
	}
}

// AddNonvoter adds a replica that follows without a vote. It returns when that is
// committed; the replica may not have heard of it. A member stays what it is.
func (r *Replica) AddNonvoter(ctx context.Context, id kv.ServerID) error {
	if err := r.transfers.change.Acquire(ctx, 1); err != nil {
		return r.errWaited(ctx, "another change of members is under way")
	}
	defer r.transfers.change.Release(1)
	if _, _, leads := r.leading(); !leads {
		return r.errNotLeader()
	}
	if _, ok := r.member(id); ok {
		return nil
	}
	if err := adapter.ValidateMembers(r.id.Shard, append(append([]kv.Member(nil), r.members()...), kv.Member{ID: id})); err != nil {
		return withShard(r.id, kv.Errorf(kv.CodeConflict, kv.OutcomeNotApplied, "add %s: %w", id, err))
	}
	return r.change(ctx, id, (*adapter.Instance).AddNonvoter)
}

// Promote makes a member a voter. It refuses (kv.CodeUnavailable) if the member does not answer
// or is still behind after promoteWait.
func (r *Replica) Promote(ctx context.Context, id kv.ServerID) error {
	if err := r.transfers.change.Acquire(ctx, 1); err != nil {
		return r.errWaited(ctx, "another change of members is under way")
	}
	defer r.transfers.change.Release(1)
	inst, term, leads := r.leading()
	if !leads {
		return r.errNotLeader()
	}
	m, ok := r.member(id)
	switch {
	case !ok:
		return withShard(r.id, kv.Errorf(kv.CodeConflict, kv.OutcomeNotApplied, "promote %s: not a member", id))
	case m.Voter:
		return nil
	}
	if err := r.awaitCaughtUp(ctx, inst, id, term); err != nil {
		return err
	}
	return r.change(ctx, id, (*adapter.Instance).AddVoter)
}

// awaitCaughtUp asks a member until it has nearly all that is committed. One that has
// just installed a snapshot needs a moment for what was written meanwhile.
func (r *Replica) awaitCaughtUp(ctx context.Context, inst *adapter.Instance, id kv.ServerID, term uint64) error {
	var lags error
	for began := time.Now(); ; {
		commit := inst.CommitIndex() // before the question: a distant member cannot have what follows it
		answer := make(chan probeResult, 1)
		r.host.prober.ask(id, func(a probeResult) { answer <- a })
		select {
		case a := <-answer:
			current := r.followers.lag.lags(r.others(), term, time.Now())[id] <= kv.ReplicaLagMax
			if current && a.known && a.term == term && a.applied+promoteLagMax >= commit && a.applied >= r.machine.Applied().ConfigIndex {
				return nil
			}
			lags = withShard(r.id, kv.Errorf(kv.CodeUnavailable, kv.OutcomeNotApplied,
				"promote %s: it has not caught up (answers: %t, term %d of %d, applied %d of %d)", id, a.known, a.term, term, a.applied, commit))
			if time.Since(began) >= promoteWait {
				return lags
			}
		case <-ctx.Done():
			if lags == nil {
				lags = r.errWaited(ctx, "promote")
			}
			return lags
		}
		if !task.Pause(ctx, promotePoll) {
			return lags
		}
	}
}

// Remove removes a member. A leader that is to be removed first hands over leadership and
// answers kv.CodeNotLeader, so that the caller asks the next leader. Remove refuses to remove a
// voter (kv.CodeUnavailable) unless a majority of the remaining voters answers and does not lag: the
// caller may not know yet that another one has just died, and the shard would stop with a majority of its
// members alive.
func (r *Replica) Remove(ctx context.Context, id kv.ServerID) error {
	if err := r.transfers.change.Acquire(ctx, 1); err != nil {
		return r.errWaited(ctx, "another change of members is under way")
	}
	defer r.transfers.change.Release(1)
	_, term, leads := r.leading()
	if !leads {
		return r.errNotLeader()
	}
	m, ok := r.member(id)
	if !ok {
		return nil
	}
	if m.Voter && voters(r.members()) == 1 {
		return withShard(r.id, kv.Errorf(kv.CodeConflict, kv.OutcomeNotApplied, "remove %s: it is the only voter", id))
	}
	if id == r.id {
		if err := r.Transfer(ctx, kv.ServerID{}); err != nil {
			return err
		}
		return r.errNotLeader()
	}
	rest := slices.DeleteFunc(slices.Clone(r.members()), func(m kv.Member) bool { return m.ID == id })
	if m.Voter && !r.majorityRuns(ctx, withoutLagging(r, term, rest), voters(rest)) {
		return withShard(r.id, kv.Errorf(kv.CodeUnavailable, kv.OutcomeNotApplied,
			"remove %s: without it no majority of the voters answers and has caught up", id))
	}
	return r.change(ctx, id, (*adapter.Instance).Remove)
}

// successor asks which voter could lead: to, if it is set, otherwise all others, of which it
// returns the most advanced. Leadership is only transferred to a voter that answers: the
// library refuses writes while it waits for one that is gone, and a second attempt at the same
// one would block, with writes refused, for as long as it is gone (hashicorp/raft #696).
func (r *Replica) successor(ctx context.Context, inst *adapter.Instance, term uint64, to kv.ServerID) (kv.ServerID, error) {
	type candidate struct {
		id     kv.ServerID
		answer probeResult
	}
	var asked []kv.ServerID
	for _, m := range withoutLagging(r, term, r.members()) {
		if m.Voter && m.ID != r.id && (m.ID == to || to == kv.ServerID{}) {
			asked = append(asked, m.ID)
		}
	}
	answers := make(chan candidate, len(asked))
	for _, id := range asked {
		r.host.prober.ask(id, func(a probeResult) { answers <- candidate{id, a} })
	}
	patience := time.NewTimer(r.host.opts.Timing.Election/4 + 2*r.farthestVoter(0))
	defer patience.Stop()
	var best candidate
	commit := inst.CommitIndex()
	for waiting := len(asked); waiting > 0; waiting-- {
		select {
		case c := <-answers:
			if c.answer.known && c.answer.term == term && c.answer.last+promoteLagMax >= commit && c.answer.last >= best.answer.last {
				best = c
			}
		case <-patience.C:
			waiting = 1
		case <-ctx.Done():
			return kv.ServerID{}, r.errWaited(ctx, "transfer")
		}
	}
	if best.id == (kv.ServerID{}) {
		return best.id, withShard(r.id, kv.Errorf(kv.CodeUnavailable, kv.OutcomeNotApplied,
			"replica %s: transfer: no candidate answers and has caught up (asked: %v)", r.id, asked))
	}
	return best.id, nil
}

// Transfer hands leadership to a voter, or to the one that is the furthest if to
// is zero, and returns when this replica does not lead any more. Writes are
// refused meanwhile. It takes at most about two election timeouts.
func (r *Replica) Transfer(ctx context.Context, to kv.ServerID) error {
	inst, term, leads := r.leading()
	if !leads {
		return r.errNotLeader()
	}
	if to == r.id {
		return nil
	}
	to, err := r.successor(ctx, inst, term, to)
	if err != nil {
		return err
	}
	if !inst.Begin() {
		return r.errStopped()
	}
	r.transferring(+1)
	done := make(chan error, 1)
	r.wg.Add(1)
	go func() {
		defer r.wg.Done()
		defer inst.End()
		defer r.transferring(-1)
		done <- inst.Transfer(to)
	}()
	limit := time.NewTimer(3 * r.host.opts.Timing.Election)
	defer limit.Stop()
	select {
	case err := <-done:
		if err == nil {
			return nil
		}
		if errors.Is(err, adapter.ErrTransferring) {
			r.transferRefused()
		}
		return withShard(r.id, kv.Errorf(kv.CodeUnavailable, kv.OutcomeNotApplied, "replica %s: transfer: %w", r.id, err))
	case <-limit.C:
		return withShard(r.id, kv.Errorf(kv.CodeUnavailable, kv.OutcomeNotApplied, "replica %s: transfer: Raft does not answer", r.id))
	case <-ctx.Done():
		return r.errWaited(ctx, "transfer")
	}
}

func (r *Replica) transferring(n int) {
	r.transfers.mu.Lock()
	defer r.transfers.mu.Unlock()
	r.transfers.active += n
	r.transfers.ended = time.Now()
}

// transferRefused is called when Raft refuses a request because a transfer is in progress. If
// no transfer can be running, the library's flag is stuck, and this leader would refuse all
// writes for ever (hashicorp/raft #696): its Raft is restarted.
func (r *Replica) transferRefused() {
	r.transfers.mu.Lock()
	stuck := r.transfers.active == 0 && time.Since(r.transfers.ended) > 3*r.host.opts.Timing.Election
	if stuck {
		r.transfers.ended = time.Now() // once
	}
	r.transfers.mu.Unlock()
	if stuck {
		r.restart("a leadership transfer that has ended is still in progress")
	}
}
