package router

import (
	"errors"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// statusInfo is the error that a status stands for.
type statusInfo struct {
	code    kv.Code
	outcome kv.Outcome // of a write; reads have none
	// settled means that the answer resolves any doubt about earlier attempts (invariant 3).
	// The state machine gives it only after it has looked up the request id, and remembers it.
	settled bool
}

// meanings has an entry for each kvpb.Status. Only STATUS_OK has no error.
var meanings = [...]statusInfo{
	kvpb.Status_STATUS_UNSPECIFIED:      {kv.CodeInternal, kv.OutcomeUnknown, false},
	kvpb.Status_STATUS_OK:               {},
	kvpb.Status_STATUS_CONDITION_FAILED: {kv.CodeConditionFailed, kv.OutcomeNotApplied, true},
	kvpb.Status_STATUS_WRONG_SHARD:      {kv.CodeWrongShard, kv.OutcomeNotApplied, false},
	kvpb.Status_STATUS_CONFLICT:         {kv.CodeConflict, kv.OutcomeNotApplied, true},
	// The shard has forgotten requests as old as this one (protocols.md rule 11: write ids
	// are remembered).
	kvpb.Status_STATUS_REQUEST_TOO_OLD:  {kv.CodeOutcomeUnknown, kv.OutcomeUnknown, false},
	kvpb.Status_STATUS_REQUEST_MISMATCH: {kv.CodeIdempotencyMismatch, kv.OutcomeNotApplied, true},
	kvpb.Status_STATUS_REJECTED:         {kv.CodeUnavailable, kv.OutcomeNotApplied, false},
	kvpb.Status_STATUS_BAD_COMMAND:      {kv.CodeInvalid, kv.OutcomeNotApplied, false},
	kvpb.Status_STATUS_VERSION_TOO_OLD:  {kv.CodeVersionTooOld, kv.OutcomeNotApplied, false},
	kvpb.Status_STATUS_NOT_READY:        {kv.CodeUnavailable, kv.OutcomeNotApplied, false},
	// The replica's data is damaged. Other replicas may have applied the command.
	kvpb.Status_STATUS_CORRUPT: {kv.CodeCorrupt, kv.OutcomeUnknown, false},
	// The shard is about to be merged. Soon the merged shard answers, or this one again.
	kvpb.Status_STATUS_FROZEN: {kv.CodeUnavailable, kv.OutcomeNotApplied, false},
	// The clocks of the cluster differ by minutes, and new dates did not help.
	kvpb.Status_STATUS_REQUEST_MISDATED: {kv.CodeUnavailable, kv.OutcomeNotApplied, false},
	// A transaction over several shards is about to write the key.
	kvpb.Status_STATUS_LOCKED: {kv.CodeUnavailable, kv.OutcomeNotApplied, false},
	// Another attempt of the transaction may follow.
	kvpb.Status_STATUS_ATTEMPT_ENDED: {kv.CodeUnavailable, kv.OutcomeNotApplied, true},
}

func infoOf(s kvpb.Status) statusInfo {
	if s < 0 || int(s) >= len(meanings) {
		// A newer release has more statuses.
		return meanings[kvpb.Status_STATUS_UNSPECIFIED]
	}
	return meanings[s]
}

var (
	// errFrozen marks the error of a shard that is about to be merged.
	errFrozen = errors.New("the shard is frozen")
	// errEnded marks the error of an attempt at a transaction over several shards that another
	// node has ended.
	errEnded = errors.New("the attempt was ended")
)

// statusError returns the error for the status of a shard's answer, nil for STATUS_OK.
func statusError(op Op, shard kv.ShardID, s kvpb.Status, detail string) *kv.Error {
	if s == kvpb.Status_STATUS_OK {
		return nil
	}
	m := infoOf(s)
	if detail == "" {
		detail = "shard " + shard.String() + " answered " + s.String()
	}
	e := &kv.Error{Code: m.code, Outcome: m.outcome, Detail: detail, Shard: shard}
	switch s {
	case kvpb.Status_STATUS_FROZEN:
		e.Cause = errFrozen
	case kvpb.Status_STATUS_ATTEMPT_ENDED:
		e.Cause = errEnded
	}
	if op == OpRead {
		e.Outcome = kv.OutcomeNone
		if m.code == kv.CodeOutcomeUnknown {
			e.Code = kv.CodeInternal // cannot be the answer to a read
		}
	}
	return e
}
