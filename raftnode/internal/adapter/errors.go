package adapter

import (
	"errors"

	"github.com/hashicorp/raft"

	"github.com/quorate-db/quorate/kv"
)

// raftErrors maps the library's errors to ours. Any other error came from the log store or is
// new: then the outcome is unknown.
//
// The outcomes apply to entries passed to Raft.Apply and to configuration changes alike.
// ErrRaftShutdown is special: see raftError.
var raftErrors = []struct {
	err     error
	code    kv.Code
	outcome kv.Outcome
}{
	// Answered before an index was given to the entry.
	{raft.ErrNotLeader, kv.CodeNotLeader, kv.OutcomeNotApplied},
	{raft.ErrLeadershipTransferInProgress, kv.CodeUnavailable, kv.OutcomeNotApplied},
	{raft.ErrEnqueueTimeout, kv.CodeTimeout, kv.OutcomeNotApplied},
	// The entry was superseded by a restored snapshot.
	{raft.ErrAbortedByRestore, kv.CodeUnavailable, kv.OutcomeNotApplied},
	// The entry is in the log of this server at least.
	{raft.ErrLeadershipLost, kv.CodeOutcomeUnknown, kv.OutcomeUnknown},
	{raft.ErrRaftShutdown, kv.CodeOutcomeUnknown, kv.OutcomeUnknown},
	// Never answered to a proposal; listed so that the table is total.
	{raft.ErrLeader, kv.CodeConflict, kv.OutcomeNotApplied},
	{raft.ErrNotVoter, kv.CodeConflict, kv.OutcomeNotApplied},
	{raft.ErrNothingNewToSnapshot, kv.CodeConflict, kv.OutcomeNotApplied},
	{raft.ErrUnsupportedProtocol, kv.CodeInternal, kv.OutcomeNotApplied},
	{raft.ErrCantBootstrap, kv.CodeConflict, kv.OutcomeNotApplied},
	{raft.ErrIncompatibleLogStore, kv.CodeInternal, kv.OutcomeNotApplied},
	{raft.ErrPipelineReplicationNotSupported, kv.CodeInternal, kv.OutcomeNotApplied},
	{raft.ErrLogNotFound, kv.CodeOutcomeUnknown, kv.OutcomeUnknown},
	{raft.ErrTransportShutdown, kv.CodeOutcomeUnknown, kv.OutcomeUnknown},
	{raft.ErrPipelineShutdown, kv.CodeOutcomeUnknown, kv.OutcomeUnknown},
}

// raftError converts the error of a future. The index is the future's: an entry that was
// refused because Raft is shut down has index zero and was certainly not logged.
func raftError(id kv.ServerID, err error, index uint64) *kv.Error {
	if errors.Is(err, raft.ErrRaftShutdown) && index == 0 {
		return withShard(id, kv.Errorf(kv.CodeUnavailable, kv.OutcomeNotApplied, "replica %s is stopping: %w", id, err))
	}
	for _, row := range raftErrors {
		if errors.Is(err, row.err) {
			return withShard(id, kv.Errorf(row.code, row.outcome, "replica %s: %w", id, err))
		}
	}
	return withShard(id, kv.Errorf(kv.CodeOutcomeUnknown, kv.OutcomeUnknown, "replica %s: %w", id, err))
}

func withShard(id kv.ServerID, e *kv.Error) *kv.Error {
	e.Shard = id.Shard
	return e
}

var (
	// ErrTransferring is the cause of a refusal while leadership is being transferred.
	ErrTransferring = raft.ErrLeadershipTransferInProgress
	// ErrStopped ends the wait for a peer when the instance stops.
	ErrStopped = raft.ErrTransportShutdown
	// ErrNoEntry is returned for an index that a log does not have.
	ErrNoEntry = raft.ErrLogNotFound

	errMute = errors.New("replica is mute")
)
