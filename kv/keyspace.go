package kv

import (
	"time"

	"github.com/quorate-db/quorate/kv/kvpb"
)

// revisionEpochMs is when RevisionFloor is 0, and revisionsPerMs how fast it rises: faster than a shard
// can write.
const (
	revisionEpochMs = 1_767_225_600_000 // the start of 2026
	revisionsPerMs  = 100
)

// RevisionFloor returns the least revision at which a keyspace opens after loading, at a time in
// milliseconds since the Unix epoch. It is above every revision that an earlier life of the keyspace can
// have reached, and stays below 2^53 for 2,800 years.
func RevisionFloor(nowMs int64) int64 {
	return min(max(nowMs, revisionEpochMs)-revisionEpochMs, RevisionMax/revisionsPerMs) * revisionsPerMs
}

// LeaseSpared returns for how long a lease with a TTL is not revoked after a time in which its holder
// may have been unable to renew it.
func LeaseSpared(ttlMs int64) time.Duration {
	return time.Duration(min(ttlMs, LeaseSparedMax.Milliseconds())) * time.Millisecond
}

// Refused returns the error for what a keyspace has refused. outcome is OutcomeNone for a read.
func Refused(reason kvpb.Reason, outcome Outcome, detail string) *Error {
	code := CodeConflict
	switch reason {
	case kvpb.Reason_REASON_NO_KEYSPACE, kvpb.Reason_REASON_LEASE_NOT_FOUND:
		code = CodeNotFound
	case kvpb.Reason_REASON_COMPACTED:
		code = CodeVersionTooOld
	case kvpb.Reason_REASON_FUTURE_REVISION:
		code = CodeInvalid
	case kvpb.Reason_REASON_QUOTA, kvpb.Reason_REASON_TOO_MANY_LEASES:
		code = CodeStorageFull
	case kvpb.Reason_REASON_TOO_LARGE:
		code = CodeTooLarge
	case kvpb.Reason_REASON_SEVERAL_SHARDS:
		code = CodeCrossShardTxn
	case kvpb.Reason_REASON_LEASE_FORBIDDEN:
		code = CodeForbidden
	}
	return &Error{Code: code, Outcome: outcome, Detail: detail, Reason: reason}
}

// ReasonOf returns why a keyspace has refused, REASON_UNSPECIFIED for nil and for other errors.
func ReasonOf(err error) kvpb.Reason {
	if err == nil {
		return kvpb.Reason_REASON_UNSPECIFIED
	}
	return AsError(err).Reason
}

// NeedsKeyspace reports whether a transaction uses anything that only a keyspace has. It then needs
// EntryFormat3, and cannot span shards.
func NeedsKeyspace(txn *kvpb.Txn) bool {
	if txn.GetKeyspace() != "" || len(txn.GetWritable()) > 0 {
		return true
	}
	for g := range GuardsOf(txn) {
		if g.GetKind() == kvpb.GuardKind_GUARD_COMPARE || g.GetTarget() != 0 || g.GetRelation() != 0 {
			return true
		}
	}
	for op := range OpsOf(txn) {
		if opNeedsKeyspace(op) {
			return true
		}
	}
	return false
}

func opNeedsKeyspace(op *kvpb.Op) bool {
	return op != nil && (op.Kind >= kvpb.OpKind_OP_TXN && op.Kind <= kvpb.OpKind_OP_LOAD ||
		op.Lease != 0 || op.KeepValue || op.KeepLease || op.Txn != nil || op.Revision != 0 || op.DueMs != 0 || op.Loaded != nil || op.Read)
}

// CheckKeyspace returns an error if the rules of a keyspace are incomplete or beyond a limit.
func CheckKeyspace(k *kvpb.Keyspace) error {
	switch {
	case k.GetName() == "" || len(k.Name) > KeyspaceNameBytesMax:
		return invalid("a keyspace needs a name of 1 to %d bytes", KeyspaceNameBytesMax)
	case k.Stage < kvpb.KeyspaceStage_STAGE_LOADING || k.Stage > kvpb.KeyspaceStage_STAGE_DROPPING:
		return invalid("a keyspace is loading, open or dropping")
	case k.QuotaBytes < 1 || k.QuotaBytes > LargeQuotaBytesMax:
		return invalid("a quota of %d bytes; want 1 to %d", k.QuotaBytes, int64(LargeQuotaBytesMax))
	case k.DefaultTtlMs < 0 || k.DefaultTtlMs > TTLMax.Milliseconds():
		return invalid("a default time to live of %d ms; want 0 to %d", k.DefaultTtlMs, TTLMax.Milliseconds())
	case k.HistoryMs < 0 || k.HistoryMs > HistoryMax.Milliseconds():
		return invalid("a history of %d ms; want 0 to %d", k.HistoryMs, HistoryMax.Milliseconds())
	}
	return nil
}

func invalid(format string, args ...any) error {
	return Errorf(CodeInvalid, OutcomeNotApplied, format, args...)
}

// checkCompare checks a GUARD_COMPARE. Its range may be empty.
func checkCompare(g *kvpb.Guard) error {
	if g.Target < kvpb.CompareTarget_TARGET_VALUE || g.Target > kvpb.CompareTarget_TARGET_LEASE ||
		g.Relation < kvpb.CompareRelation_RELATION_EQUAL || g.Relation > kvpb.CompareRelation_RELATION_GREATER {
		return invalid("a comparison needs a target and a relation")
	}
	return nil
}

// checkKeyspaceOp checks what only keyspaces have of an operation.
func checkKeyspaceOp(op *kvpb.Op) error {
	attaches := op.Kind == kvpb.OpKind_OP_PUT || op.Kind == kvpb.OpKind_OP_ADD || op.Kind == kvpb.OpKind_OP_LOAD
	switch {
	case (op.Txn != nil) != (op.Kind == kvpb.OpKind_OP_TXN), (op.Loaded != nil) != (op.Kind == kvpb.OpKind_OP_LOAD),
		(op.KeepValue || op.KeepLease) && op.Kind != kvpb.OpKind_OP_PUT,
		op.Lease != 0 && !attaches && !aboutLease(op), op.DueMs != 0 && op.Kind != kvpb.OpKind_OP_REVOKE:
		return invalid("the arguments of an operation do not fit its kind, %s", op.Kind)
	case aboutLease(op) && op.Lease == 0:
		return invalid("the id of a lease may not be 0")
	case attaches && (op.Lease != 0 || op.KeepLease) && (op.TtlMs != 0 || op.KeepExpiry):
		return invalid("a key has a lease or a time to live, not both")
	case op.KeepValue && len(op.Value) > 0, op.KeepLease && op.Lease != 0:
		return invalid("a put cannot both keep and set the value or the lease")
	case op.Kind == kvpb.OpKind_OP_GRANT:
		return checkLeaseTTL(op.TtlMs)
	case op.Kind == kvpb.OpKind_OP_LOAD:
		return checkLoad(op)
	}
	return nil
}

func aboutLease(op *kvpb.Op) bool {
	return op.GetKind() >= kvpb.OpKind_OP_GRANT && op.GetKind() <= kvpb.OpKind_OP_REVOKE
}

func checkLeaseTTL(ms int64) error {
	if ms < LeaseTTLMin.Milliseconds() || ms > LeaseTTLMax.Milliseconds() {
		return invalid("a lease of %d ms; want %d to %d", ms, LeaseTTLMin.Milliseconds(), LeaseTTLMax.Milliseconds())
	}
	return nil
}

func checkLoad(op *kvpb.Op) error {
	switch l := op.Loaded; {
	case op.Revision < 0 || max(op.Revision, l.Revision, l.Writes) > RevisionMax:
		return invalid("a revision or a count of writes is not between 0 and %d", int64(RevisionMax))
	case l.Deleted:
		return nil
	case l.CreateRevision < 1 || l.Revision < l.CreateRevision || l.Writes < 1:
		return invalid("a key cannot have been created at revision %d, and put %d times up to revision %d", l.CreateRevision, l.Writes, l.Revision)
	case op.Lease != 0:
		return checkLeaseTTL(l.LeaseTtlMs)
	}
	return nil
}

// checkStructure checks how the operations of a transaction are put together.
func checkStructure(txn *kvpb.Txn) error {
	ops, leases := 0, false
	for op := range OpsOf(txn) {
		ops, leases = ops+1, leases || aboutLease(op)
	}
	if leases && ops > 1 {
		return invalid("a transaction that grants, renews or revokes a lease has no other operation")
	}
	return checkNested(txn, 0)
}

func checkNested(txn *kvpb.Txn, depth int) error {
	if depth > NestingMax {
		return Errorf(CodeTooLarge, OutcomeNotApplied, "transactions are nested more than %d deep", NestingMax)
	}
	for _, g := range txn.GetGuards() {
		if depth > 0 && g.GetFence() {
			return invalid("a nested transaction has no fences")
		}
	}
	for _, branch := range branches(txn) {
		for _, op := range branch {
			if op.GetTxn() == nil {
				continue
			}
			if err := checkNested(op.Txn, depth+1); err != nil {
				return err
			}
		}
	}
	return nil
}
