package raftnode

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/internal/adapter"
	"github.com/quorate-db/quorate/raftnode/internal/standing"
)

// startInstance reconciles the log with the state, and starts Raft. Only the supervisor calls
// it, while no instance runs.
func (r *Replica) startInstance() (*adapter.Instance, error) {
	s := r.store
	s.Reset()
	r.standing.on(standing.Start)
	if !r.checked {
		if err := s.checkLog(); err != nil {
			return nil, err
		}
		r.checked = true
	}
	for _, step := range []func() error{s.refuseLostLog, s.reconcile, s.bootstrap, s.addPlaceholder, s.standAlone} {
		if err := step(); err != nil {
			return nil, err
		}
	}
	o, t, shared := owner{r, r.snaps}, r.host.opts.Timing, &r.host.shared
	return adapter.Start(adapter.Options{
		ID: r.id, Replica: o, Machine: o, Log: s.Log, Mesh: r.host.opts.Mesh, Logger: r.log,
		Gather: shared.gather, Beats: shared.beats, Links: shared.links, Repeats: &shared.repeats, Lateness: r.host.lateness,
		Heartbeat: t.Heartbeat, Election: t.Election, Lease: t.Lease, Commit: t.Commit,
	})
}

// bootstrap writes the initial configuration as entry 1, where the record has one
// and the replica has no state yet. It may be repeated after a crash: term and vote are
// left alone, so nothing that the replica promised is forgotten.
func (s *logStore) bootstrap() error {
	r := s.r
	if len(r.record.Members) == 0 || r.machine.Applied().Index > 0 {
		return nil
	}
	last, err := s.LastIndex()
	if err != nil || last > 0 {
		return err
	}
	members := slices.SortedFunc(slices.Values(r.record.Members), func(a, b kv.Member) int {
		return cmp.Compare(a.ID.Node, b.ID.Node)
	})
	entry := &adapter.Entry{Index: 1, Term: 1, Type: adapter.EntryConfiguration, Data: EncodeMembers(members)}
	if err := s.StoreLog(entry); err != nil {
		return fmt.Errorf("replica %s: bootstrap: %w", r.id, err)
	}
	return nil
}

// reconcile makes the log fit the state (R9).
func (s *logStore) reconcile() error {
	r := s.r
	applied := r.machine.Applied()
	first, err := s.FirstIndex()
	if err != nil {
		return err
	}
	last, err := s.LastIndex()
	if err != nil || last == 0 {
		return err
	}
	if first > applied.Index+1 {
		return kv.Errorf(kv.CodeCorrupt, kv.OutcomeUnknown,
			"%w: replica %s: the state is at %d, but the log begins at %d", errStateMissing, r.id, applied.Index, first)
	}
	drop := last < applied.Index
	if !drop && first <= applied.Index {
		var l adapter.Entry
		if err := s.GetLog(applied.Index, &l); err != nil {
			return fmt.Errorf("replica %s: the state is at %d, the log from %d to %d: %w", r.id, applied.Index, first, last, err)
		}
		drop = l.Term != applied.Term
	}
	if !drop {
		return nil
	}
	// What the state has is committed. A log that ends before it adds nothing, and
	// one that contradicts it was never committed from there on.
	r.log.Info("dropping a log that ends before the state or contradicts it",
		"first", first, "last", last, "applied", applied.Index)
	return s.DeleteRange(first, last)
}

// addPlaceholder adds an entry to an empty log at the index of the state. The entry stands for
// everything that the state was made from; it is never applied or sent. Without it, the library
// finds no term for that index once entries follow it, and refuses entries that the leader
// sends again or that arrive out of order. The leader then goes back to before the index, has
// no log there, sends its state, learns that the follower has it, sends the same entries again,
// and so on for ever. (When a log is truncated, some entries remain and serve the same purpose:
// see truncate.)
func (s *logStore) addPlaceholder() error {
	applied := s.r.machine.Applied()
	last, err := s.LastIndex()
	if err != nil || last > 0 || applied.Index == 0 {
		return err
	}
	if err := s.StoreLog(&adapter.Entry{Index: applied.Index, Term: applied.Term, Type: adapter.EntryNoop}); err != nil {
		return fmt.Errorf("replica %s: begin the log at %d: %w", s.r.id, applied.Index, err)
	}
	return nil
}
