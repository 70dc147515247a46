package raftnode

import (
	"errors"
	"fmt"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/internal/adapter"
	"github.com/quorate-db/quorate/raftnode/internal/standing"
)

// owner is a Replica as its instance sees it.
type owner struct {
	r *Replica
	*snapshots
}

var (
	_ adapter.Replica = owner{}
	_ adapter.Machine = owner{}
)

func (o owner) Mute() bool                     { return o.r.standing.mute() }
func (o owner) MayTalkTo(node kv.NodeID) error { return o.r.mayTalkTo(node) }

func (o owner) MayCampaign(term uint64, preVote bool) error {
	if preVote {
		return o.r.refusal(o.r.standing.get().MayCampaign())
	}
	return o.r.refusal(o.r.standing.get().MayCampaignIn(term))
}

func (o owner) ElectionTurn(urgent bool) <-chan struct{} {
	e := &o.r.host.shared.elections
	begun := e.join(&o.r.turn, o.r.id.Shard)
	if urgent {
		e.hurry(&o.r.turn)
	}
	return begun
}

func (o owner) RoleChanged() {
	select {
	case o.r.roleChanged <- struct{}{}:
	default:
	}
}

func (o owner) Replaced() {
	o.r.giveUp(fmt.Errorf("%w: another shard has replaced this one", ErrGone))
}

func (o owner) Replicated(to kv.ServerID, term, index uint64, bytes int) {
	if r := o.r; r.followers.confirm(to, term, index, r.machine.Applied) && r.record.Kind == Durable {
		o.throttle.caughtUp(int64(bytes), r.store.size.total(), r.host.logs.transferRoom())
	}
}

// copyCostBytes stands for the fixed cost of a copy: the follower flushes its database and restarts Raft.
const copyCostBytes = 4 << 20

func (o owner) CopyIsCheaper(after uint64) bool {
	r := o.r
	imageBytes, applied := r.host.opts.Scale.Resume.ImageBytes, r.machine.Applied().Index
	if imageBytes == nil || r.record.Kind != Durable || after >= applied {
		return false
	}
	missing := r.store.size.between(after, applied)
	if missing < copyCostBytes {
		return false
	}
	image, known := imageBytes(r.id.Shard)
	return known && missing >= copyCostBytes+2*image
}

// Apply applies committed entries. After the first failure it applies nothing more (R12): skipping an
// entry would fork the state.
func (o owner) Apply(entries []kv.Entry, undecodable error) []kv.EntryResult {
	r := o.r
	if r.standing.get().MayApply() != standing.Allowed {
		return nil
	}
	start := time.Now()
	r.proposer.load.applying.Begin()
	r.proposer.load.applyBegan.Store(&start)
	results, err := r.snaps.apply(entries)
	r.proposer.load.applyBegan.Store(nil)
	r.proposer.load.applying.End()
	if err == nil && len(results) != len(entries) {
		err = fmt.Errorf("the machine answered %d of %d entries", len(results), len(entries))
	}
	if err != nil {
		o.applyFailed(err)
		return nil
	}
	r.sinceSnapshot.Add(int64(len(entries)))
	applied := r.machine.Applied().Index
	r.followers.lag.committed(applied, start)
	r.waiters.advance(applied)
	if hook := r.host.opts.Hooks.Applied; hook != nil {
		hook(r.id, len(entries), time.Since(start))
	}
	if undecodable != nil {
		r.fail(replicaFailed, fmt.Errorf("apply: %w", undecodable))
	}
	return results
}

func (o owner) applyFailed(err error) {
	switch r := o.r; {
	case errors.Is(err, ErrGone):
		r.giveUp(err)
	case r.damage() != nil && kv.CodeOf(err) == kv.CodeCorrupt:
		r.standing.on(standing.Halt) // R17
		r.Repair()
		r.wake()
	case errors.Is(err, kv.ErrNewerRelease): // nothing is wrong with the disk
		r.fail(replicaFailed, fmt.Errorf("apply: %w", err))
	default:
		r.fail(storageFailed, fmt.Errorf("apply: %w", err))
	}
}
