package raftnode

import (
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/internal/adapter"
	"github.com/quorate-db/quorate/raftnode/internal/standing"
)

// neededAfter is how long a follower without room waits for the others to commit an entry without it.
const neededAfter = time.Second

// Reserve is the last free space of a disk. A follower uses it while Options.Room returns an error,
// so that a full shard can still delete. Its methods must be cheap.
type Reserve interface {
	// Left reports whether some of the reserve is left.
	Left() bool
	// AddsData reports whether a command may make the shard larger.
	AddsData(command []byte) bool
}

// noteRoom records the outcome of an append, and returns for how long entries have been refused.
func (s *logStore) noteRoom(refused bool) time.Duration {
	if !refused {
		s.r.standing.on(standing.Accept)
		return 0
	}
	s.r.standing.note(standing.Event{Kind: standing.Refuse, Time: time.Now()})
	if since := s.r.standing.get().RefusingSince(); !since.IsZero() {
		return time.Since(since)
	}
	return 0 // another append has found room meanwhile
}

// roomProblem returns that a replica falls behind that has refused entries since a time, nil if it does not.
func roomProblem(since time.Time) *kv.Problem {
	if since.IsZero() || time.Since(since) < 10*neededAfter {
		return nil
	}
	return &kv.Problem{Code: kv.ProblemNoRoom, Severity: kv.SeverityWarning, SinceMs: since.UnixMilli(),
		Summary: "it falls behind, because its disk has no room for the leader's writes",
		Help:    "free space on the node's disk, add a node, or delete keys"}
}

// room returns an error if the disk is too full to accept more from a leader.
func (s *logStore) room() error {
	if s.r.host.opts.Room == nil || s.r.id.Shard == kv.MetaShard {
		return nil
	}
	return s.r.host.opts.Room()
}

// roomForSnapshot is room for a snapshot, which does not use the reserve.
func (s *logStore) roomForSnapshot() error {
	err := s.room()
	s.noteRoom(err != nil)
	return err
}

// roomFor returns an error if the disk is too full for the entries of an append. The reserve takes
// entries that add no data. It also takes those that a majority cannot commit without this replica,
// because no delete could follow them. A leader stops proposing such entries when it learns that its
// followers are full.
func (s *logStore) roomFor(m *adapter.AppendRequest) error {
	err, reserve := s.room(), s.r.host.opts.Reserve
	if err != nil && reserve != nil && reserve.Left() {
		first := firstAddingData(m.Entries, reserve)
		if first == 0 || first > m.LeaderCommitIndex && s.noteRoom(true) >= neededAfter {
			err = nil
		}
	}
	s.noteRoom(err != nil)
	return err
}

// firstAddingData returns the index of the first entry that adds data, 0 if there is none.
func firstAddingData(entries []*adapter.Entry, reserve Reserve) uint64 {
	for _, l := range entries {
		if l.Type != adapter.EntryCommand {
			continue
		}
		e, err := kv.DecodeEntry(l.Index, l.Term, l.Data)
		if err != nil {
			return l.Index
		}
		for _, c := range e.Commands {
			if reserve.AddsData(c.Data) {
				return l.Index
			}
		}
	}
	return 0
}
