package raftnode

import (
	"fmt"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/internal/adapter"
	"github.com/quorate-db/quorate/raftnode/internal/standing"
)

// cutProblem returns the problem of a log that ends before what had been synced to it (R16).
func cutProblem(c standing.Cut) *kv.Problem {
	p := &kv.Problem{Code: "log-cut-short", Severity: kv.SeverityWarning, SinceMs: c.Noticed.UnixMilli(),
		Summary: fmt.Sprintf("its log was cut short while the node was down: it ended at entry %d, but had been synced up to %d; it cannot lead until another replica has sent the rest", c.End.Index, c.Synced.Index),
		Help:    "nothing, if the shard has a leader; else start its other replicas. Check the node's disk"}
	if c.Lost {
		p.Severity = kv.SeverityCritical
		p.Summary = fmt.Sprintf("its log was cut short while the node was down: entries %d to %d are lost, and no other replica has them", c.End.Index+1, c.Synced.Index)
		p.Help = "check the node's disk, and what was written last. The next start of the node ends this message"
	}
	return p
}

// checkLog compares the log with its mark. It is called once, before anything changes
// the log.
func (s *logStore) checkLog() error {
	r := s.r
	known := r.host.marks.get(r.id)
	if err := s.checkVote(known.voted); err != nil {
		return err
	}
	if err := s.dropDamagedEnd(); err != nil {
		return err
	}
	end, err := s.logEnd()
	if err != nil {
		return err
	}
	r.logBegan.Store(&end)
	if end.before(known.end) {
		r.standing.note(standing.Event{Kind: standing.FindCut, Position: end.forStanding(), Synced: known.end.forStanding(), Time: time.Now()})
		r.log.Error("the Raft log was cut short while the node was down", "last", end.index, "synced", known.end.index)
	}
	return nil
}

// logEnd returns where the log ends. A state that a leader has sent may be ahead of the log that it
// replaces.
func (s *logStore) logEnd() (position, error) {
	last, err := s.inner.LastIndex()
	if err != nil {
		return position{}, err
	}
	end, err := s.positionAt(last)
	applied := s.r.machine.Applied()
	if at := (position{applied.Term, applied.Index}); end.before(at) {
		end = at
	}
	return end, err
}

// destroyAgain destroys replicas whose tombstones are missing because the log store was cut short
// while the node was down: their data are gone, and their ids must not be used again
// (protocols.md rule 1: server ids are used once). It returns the records as they are then.
func (h *Host) destroyAgain(records []StoredRecord) ([]StoredRecord, error) {
	newest := map[kv.ShardID]StoredRecord{}
	for _, r := range records {
		newest[r.ID.Shard] = r
		if r.Tombstone { // written before the host was opened
			h.marks.change(r.ID, func(k *mark) {
				if *k != (mark{}) && k.destroyed == 0 {
					*k = destroyedNow()
				}
			})
		}
	}
	again := false
	for _, id := range h.marks.destroyed() {
		r, exists := newest[id.Shard]
		if exists && (r.ID.Incarnation > id.Incarnation || r.ID == id && r.Tombstone) {
			continue
		}
		again = true
		h.log.Error("the record of a destroyed replica is missing in the Raft log store, which was damaged while the node was down; destroying the replica again", "replica", id.String())
		if exists && !r.Tombstone {
			if err := h.opts.Logs.Tombstone(id.Shard); err != nil {
				return nil, err
			}
		}
		if r.ID != id {
			if err := h.opts.Logs.PutRecord(StoredRecord{ID: id}); err != nil {
				return nil, err
			}
			if err := h.opts.Logs.Tombstone(id.Shard); err != nil {
				return nil, err
			}
		}
		newest[id.Shard] = StoredRecord{ID: id, Tombstone: true}
		if h.opts.Drop != nil {
			if err := h.opts.Drop(id); err != nil {
				return nil, fmt.Errorf("drop the state of %s: %w", id, err)
			}
		}
	}
	if !again {
		return records, nil
	}
	return h.opts.Logs.Records()
}

// checkOwnVote returns an error if the replica must not vote for itself. An only voter asks no other
// replica, so nothing else can stop it. The entries that its log has lost may have made voters of the
// other members, and those may have a leader.
func (s *logStore) checkOwnVote() error {
	if cut, ok := s.r.standing.get().Cut(); ok && !cut.Lost && len(s.r.members()) > 1 {
		return fmt.Errorf("replica %s: its log was cut short, so it waits for another member to lead", s.r.id)
	}
	return nil
}

// checkVote makes up for a vote that is missing in the log store: the replica could vote
// a second time in that term, so it begins in the next.
func (s *logStore) checkVote(voted uint64) error {
	stored, err := s.Term(adapter.KeyLastVoteTerm)
	if err != nil || stored >= voted {
		return err
	}
	term, err := s.Term(adapter.KeyCurrentTerm)
	if err != nil || term > voted {
		return err
	}
	s.r.log.Error("a vote is missing in the Raft log store, which was damaged while the node was down; going on from the next term", "term", voted)
	return s.guarded.Guarded.SetUint64(adapter.KeyCurrentTerm, voted+1)
}

// positionAt returns the position of a log entry, zero if there is none.
func (s *logStore) positionAt(index uint64) (position, error) {
	first, err := s.FirstIndex()
	if err != nil || index == 0 || index < first {
		return position{}, err
	}
	var l adapter.Entry
	if err := s.inner.GetLog(index, &l); err != nil {
		return position{}, fmt.Errorf("replica %s: read Raft log entry %d: %w", s.r.id, index, err)
	}
	return position{l.Term, index}, nil
}

// appended is called with what was synced to the log.
func (s *logStore) appended(l *adapter.Entry) {
	r := s.r
	end := position{l.Term, l.Index}
	r.host.marks.change(r.id, func(k *mark) {
		if k.end.before(end) {
			k.end = end
		}
	})
	if _, cut := r.standing.get().Cut(); !cut {
		return
	}
	e := standing.Event{Kind: standing.Append, Position: end.forStanding()}
	// The configuration may be older than l. With other members, l is from a leader: see checkOwnVote.
	if own, _ := r.member(r.id); own.Voter && len(r.members()) == 1 {
		e.Kind = standing.AppendAlone
	}
	if r.standing.note(e) && e.Kind == standing.Append {
		r.log.Info("a leader has sent what was missing in the Raft log", "index", end.index)
	}
}

// beforeDelete is called before entries are deleted. If that moves the log's end back, as when a
// leader replaces entries that were never committed, the mark is changed first: after a crash
// in between, the log must not look as if it had been cut.
func (s *logStore) beforeDelete(from, to uint64) error {
	r := s.r
	last, err := s.LastIndex()
	if _, cut := r.standing.get().Cut(); err != nil || last == 0 || to < last || from > last || cut {
		return err
	}
	first, err := s.FirstIndex()
	if err != nil {
		return err
	}
	// The library also removes old entries, from the first one on, while it replaces others.
	if s.Started() && from > first && from <= r.machine.Applied().Index {
		err := fmt.Errorf("the leader replaces entry %d, but the state contains it: "+
			"a recovery of the shard was begun here and given up, or other nodes have lost acknowledged writes", from)
		r.fail(replicaFailed, err)
		return err
	}
	end, err := s.positionAt(from - 1)
	if err != nil {
		return err
	}
	r.host.marks.change(r.id, func(k *mark) { k.end = end })
	r.host.marks.save()
	return nil
}
