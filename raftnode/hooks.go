package raftnode

import (
	"time"

	"github.com/quorate-db/quorate/kv"
)

// Hooks observe the host, for metrics and for the node. Each may be nil. They are called on the
// goroutines that do the work: they must not block and must not call back into the Host.
type Hooks struct {
	// LeaderChanged: the replica learnt of another leader or none (zero), or
	// became or ceased to be one itself.
	LeaderChanged func(id kv.ServerID, term uint64, leader kv.NodeID)
	// Proposed: an entry with these numbers of commands and bytes was answered; ok reports
	// whether it was applied.
	Proposed func(id kv.ServerID, commands, bytes int, took time.Duration, ok bool)
	// Refused: the queue of proposals was full.
	Refused func(id kv.ServerID)
	// Backlog: proposals have lately arrived faster than the log takes them.
	Backlog func(id kv.ServerID)
	// Applied: the state machine applied so many entries.
	Applied func(id kv.ServerID, entries int, took time.Duration)
	// Synced: the log store wrote entries and synced them.
	Synced func(id kv.ServerID, entries, bytes int, took time.Duration)
	// ReadRound: a round of the read index answered so many reads.
	ReadRound func(id kv.ServerID, reads int, took time.Duration, ok bool)
	// SnapshotTaken, SnapshotSent and SnapshotReceived: with the bytes that were
	// moved; err is nil if it worked.
	SnapshotTaken    func(id kv.ServerID, took time.Duration, err error)
	SnapshotSent     func(id kv.ServerID, to kv.NodeID, bytes int64, took time.Duration, err error)
	SnapshotReceived func(id kv.ServerID, bytes int64, took time.Duration, err error)
	// Stalled: a write to the log has passed its deadline (true), or such a write
	// has returned after all (false).
	Stalled func(id kv.ServerID, stalled bool)
	// Repaired: a damaged state was replaced by a whole one.
	Repaired func(id kv.ServerID, damage error)
	// Failed: the replica stops for good. storage is true if a write, sync or flush of its log
	// or its machine failed. After that, the disk's content cannot be trusted, and the node
	// must end its process. Otherwise something of this one replica is damaged or of a newer
	// release, and the others continue.
	Failed func(id kv.ServerID, err error, storage bool)
}
