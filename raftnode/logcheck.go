package raftnode

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/internal/adapter"
)

// CheckLog reads what the replica starts from: its log, its vote, and the snapshot of a machine in
// memory. It calls pace with the size of each entry, and stops at its first error.
// Damage is returned as kv.CodeCorrupt; damaged entries that the state contains are removed.
func (r *Replica) CheckLog(pace func(bytes int) error) error {
	r.mu.Lock()
	if r.closing {
		r.mu.Unlock()
		return nil
	}
	r.wg.Add(1) // keeps the log open
	r.mu.Unlock()
	defer r.wg.Done()
	err := errors.Join(checkVotes(r.store.inner), r.store.checkEntries(pace))
	if r.record.Kind == InMemory {
		err = errors.Join(err, r.files.checkNewest())
	}
	return err
}

func (s *logStore) checkEntries(pace func(bytes int) error) error {
	r := s.r
	damaged, damage := readLog(s.inner, func(bytes int) error { return cmp.Or(r.ctx.Err(), pace(bytes)) })
	if damaged == 0 || r.Snapshot(r.ctx) != nil {
		return damage
	}
	first, err := s.FirstIndex()
	last, lastErr := s.LastIndex()
	// An entry of the state stays, so that the library finds its term.
	if from := min(damaged+1, last, r.snaps.Flushed().Index); err == nil && lastErr == nil && from > first {
		r.log.Error("removing damaged entries of the Raft log that are no longer needed", "through", from-1, "err", damage)
		err = s.DeleteRange(first, from-1)
	}
	return errors.Join(damage, err, lastErr)
}

// dropDamagedEnd empties a log whose last entry is damaged, if the state contains that entry. The library
// could not start with it. No instance runs.
func (s *logStore) dropDamagedEnd() error {
	first, err := s.FirstIndex()
	last, lastErr := s.LastIndex()
	if err := errors.Join(err, lastErr); err != nil || last == 0 {
		return err
	}
	err = s.GetLog(last, new(adapter.Entry))
	if kv.CodeOf(err) != kv.CodeCorrupt || last > s.r.machine.Applied().Index {
		return err
	}
	s.r.log.Error("removing a damaged Raft log that is no longer needed", "through", last, "err", err)
	return s.DeleteRange(first, last)
}

// readLog reads all entries, and returns the last damaged one with its error; zero if there is none.
func readLog(store LogStore, pace func(bytes int) error) (damaged uint64, damage error) {
	first, err := store.FirstIndex()
	last, lastErr := store.LastIndex()
	if err := errors.Join(err, lastErr); err != nil {
		return 0, err
	}
	for index := max(first, 1); index <= last; index++ {
		var l adapter.Entry
		switch err := store.GetLog(index, &l); {
		case kv.CodeOf(err) == kv.CodeCorrupt:
			damaged, damage = index, err
		case err != nil && !errors.Is(err, adapter.ErrNoEntry): // else it was truncated meanwhile
			return 0, err
		}
		if err := pace(len(l.Data)); err != nil {
			return 0, err
		}
	}
	return damaged, damage
}

// replaceableLogs are Logs in which the log of a machine in memory is a file of its own.
type replaceableLogs interface {
	// setAside makes the next Open of a closed log create an empty one.
	setAside(kv.ServerID) error
}

// openLog opens a replica's log. A damaged one that has a file of its own is replaced by an empty
// one, if a mark says what it held: then it is a log that was cut short (R16).
func (h *Host) openLog(record Record) (LogStore, error) {
	store, err := h.opts.Logs.Open(record.ID, record.logKind())
	logs, ok := h.opts.Logs.(replaceableLogs)
	if !ok || record.logKind() != InMemory || h.marks.get(record.ID).end == (position{}) || h.opts.Peers == nil || len(h.opts.Peers()) == 0 {
		return store, err
	}
	if err == nil {
		if err = checkOwnLog(store); err != nil {
			err = errors.Join(err, store.Close())
		}
	}
	if kv.CodeOf(err) != kv.CodeCorrupt {
		return store, err
	}
	if asideErr := logs.setAside(record.ID); asideErr != nil {
		return nil, errors.Join(err, asideErr)
	}
	h.log.Error("a Raft log is damaged; it was put aside, and is fetched from the other nodes", "shard", record.ID.Shard.String(), "err", err)
	return h.opts.Logs.Open(record.ID, record.logKind())
}

// checkOwnLog reads the entries, the term and the vote of a log that nothing uses yet.
func checkOwnLog(store LogStore) error {
	if err := checkVotes(store); err != nil {
		return err
	}
	_, err := readLog(store, func(int) error { return nil })
	return err
}

// checkVotes returns an error if the term or the vote is damaged.
func checkVotes(store LogStore) error {
	for _, key := range [][]byte{adapter.KeyCurrentTerm, adapter.KeyLastVoteTerm, adapter.KeyLastVoteCand} {
		if _, err := store.Get(key); kv.CodeOf(err) == kv.CodeCorrupt {
			return err
		}
	}
	return nil
}

// refuseLostLog returns errStateMissing for a replica that has lost its whole log, and would begin
// with an old configuration. If that has no other voter, it would elect itself.
func (s *logStore) refuseLostLog() error {
	r := s.r
	last, err := s.LastIndex()
	c, cut := r.standing.get().Cut()
	if err != nil || last > 0 || !cut || r.record.Kind != InMemory || r.host.opts.Peers == nil {
		return err
	}
	if len(r.record.Members) == 0 && c.End.Index == 0 || r.repair.fetched {
		return nil // it has no configuration, or that of its leader
	}
	return fmt.Errorf("%w: replica %s has lost its Raft log", errStateMissing, r.id)
}
