package adapter

import (
	"io"
	"log/slog"
	"time"

	"github.com/quorate-db/quorate/internal/task"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/internal/flow"
	"github.com/quorate-db/quorate/raftnode/peer"
)

// Options configure an Instance.
type Options struct {
	ID      kv.ServerID
	Replica Replica
	Machine Machine
	Log     *Log
	Mesh    peer.Mesh
	Logger  *slog.Logger
	// These are shared by the node's instances.
	Gather  *Gatherer
	Beats   *Beats
	Links   *flow.Links
	Repeats *task.Repeats
	// Lateness returns how much longer a response from a node may take because CPU time is short.
	Lateness func(kv.NodeID) time.Duration
	// See raftnode.Timing.
	Heartbeat, Election, Lease, Commit time.Duration
}

// Replica is the owner of an instance. Its methods are called from any goroutine, and only SendSnapshot
// may block.
type Replica interface {
	// Mute reports whether the replica must send no message at all (R12, R13).
	Mute() bool
	// MayTalkTo returns an error while no message may leave for a node (R18).
	MayTalkTo(kv.NodeID) error
	// MayCampaign returns an error if the replica must not ask for votes in a term, or for pre-votes.
	MayCampaign(term uint64, preVote bool) error
	// ElectionTurn returns a channel that is closed when a candidate may ask for votes (R20), or need not.
	// urgent is set if the candidate stands although a leader was in office.
	ElectionTurn(urgent bool) <-chan struct{}
	// RoleChanged is called when the role or the known leader has changed.
	RoleChanged()
	// Replaced is called when a peer responds that another shard has replaced this one.
	Replaced()
	// Replicated is called when a follower confirms the log up to an index, after an append of so many bytes.
	Replicated(to kv.ServerID, term, index uint64, bytes int)
	// CopyIsCheaper reports whether the state is much smaller than the applied entries after an index.
	CopyIsCheaper(after uint64) bool
	// SendSnapshot returns when a follower has installed a state, or has refused it with a newer term.
	SendSnapshot(from *Instance, to kv.ServerID, s Snapshot) (newerTerm uint64, err error)
}

// Snapshot is a state that a leader sends.
type Snapshot struct {
	Term                uint64 // of the leader
	LastIndex, LastTerm uint64 // of the last entry that the state contains
	Data                io.Reader
}

// Machine is a replica's state.
type Machine interface {
	// Apply applies committed entries, and returns a result for each, or nil if it has failed. If the
	// entry after them does not decode, undecodable is the reason.
	Apply(entries []kv.Entry, undecodable error) []kv.EntryResult
	// Flushed returns the newest applied record that is on disk.
	Flushed() kv.Applied
	// OpenImage returns the current state, which may be newer.
	OpenImage() (kv.Applied, io.ReadCloser, error)
	// BeginFlush is called between two calls of Apply.
	BeginFlush() (Flush, error)
}

// Flush writes a state to disk while later entries are applied.
type Flush interface {
	Persist() error
	// Release is called last, whether or not Persist was.
	Release()
}
