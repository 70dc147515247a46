package raftnode

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/quorate-db/quorate/kv"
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

// refusals records since when a follower has refused entries for lack of room.
type refusals struct {
	mu    sync.Mutex
	since time.Time // of the first in a row; zero if the last entries were accepted
}

// note records the outcome of an append, and returns for how long entries have been refused.
func (f *refusals) note(refused bool) time.Duration {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !refused {
		f.since = time.Time{}
		return 0
	}
	if f.since.IsZero() {
		f.since = time.Now()
	}
	return time.Since(f.since)
}

// problem returns that the replica falls behind, nil if it does not.
func (f *refusals) problem() *kv.Problem {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.since.IsZero() || time.Since(f.since) < 10*neededAfter {
		return nil
	}
	return &kv.Problem{Code: kv.ProblemNoRoom, Severity: kv.SeverityWarning, SinceMs: f.since.UnixMilli(),
		Summary: "it falls behind, because its disk has no room for the leader's writes",
		Help:    "free space on the node's disk, add a node, or delete keys"}
}

// room returns an error if the disk is too full to accept more from a leader.
func (r *Replica) room() error {
	if r.host.opts.Room == nil || r.id.Shard == kv.MetaShard {
		return nil
	}
	return r.host.opts.Room()
}

// roomForSnapshot is room for a snapshot, which does not use the reserve.
func (r *Replica) roomForSnapshot() error {
	err := r.room()
	r.refusals.note(err != nil)
	return err
}

// roomFor returns an error if the disk is too full for the entries of an append. The reserve takes
// entries that add no data. It also takes those that a majority cannot commit without this replica,
// because no delete could follow them. A leader stops proposing such entries when it learns that its
// followers are full.
func (r *Replica) roomFor(m *raft.AppendEntriesRequest) error {
	err, reserve := r.room(), r.host.opts.Reserve
	if err != nil && reserve != nil && reserve.Left() {
		first := firstAddingData(m.Entries, reserve)
		if first == 0 || first > m.LeaderCommitIndex && r.refusals.note(true) >= neededAfter {
			err = nil
		}
	}
	r.refusals.note(err != nil)
	return err
}

// firstAddingData returns the index of the first entry that adds data, 0 if there is none.
func firstAddingData(entries []*raft.Log, reserve Reserve) uint64 {
	for _, l := range entries {
		if l.Type != raft.LogCommand {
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
