package store

import (
	"bytes"
	"errors"
	"math"
	"strconv"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// rangeDeletesMax bounds the keys that all range deletes of a command remove.
const rangeDeletesMax = 10 * kv.OpsMax

// rangeKeysMax bounds the keys of a range that a condition covers.
const rangeKeysMax = 10 * kv.OpsMax

// budget bounds what the transactions of one command may answer and remove.
type budget struct {
	bytes   int // of values that OP_GET answers
	deletes int // of keys by OP_DELETE_RANGE
	deleted int // keys that it has removed so far; a keyspace has its own limit
	read    int // what operations with Op.Read have cost so far
}

func newBudget() budget { return budget{bytes: kv.CommandBytesMax, deletes: rangeDeletesMax} }

// refusal is why a transaction cannot be applied. It is part of its result, not
// a failure of the replica.
type refusal struct {
	status kvpb.Status
	reason kvpb.Reason
	detail string
}

func (r *refusal) Error() string { return r.detail }

// Errors that reject a transaction without failing the replica.
var (
	errNotNumber        = &refusal{status: kvpb.Status_STATUS_CONFLICT, detail: "the value is not a decimal 64-bit integer"}
	errOverflow         = &refusal{status: kvpb.Status_STATUS_CONFLICT, detail: "the sum does not fit 64 bits"}
	errRangeFull        = &refusal{status: kvpb.Status_STATUS_CONFLICT, detail: "the range has more than " + strconv.Itoa(kv.OpsMax) + " keys: delete smaller ranges, or without atomic"}
	errForgotten        = &refusal{status: kvpb.Status_STATUS_VERSION_TOO_OLD, detail: "unchanged_since is too old to tell: read the range again and send the version of that read"}
	errUnreached        = &refusal{status: kvpb.Status_STATUS_BAD_COMMAND, detail: "unchanged_since is not the version of a read of the range: its shard has not reached it yet"}
	errRangeTooLarge    = &refusal{status: kvpb.Status_STATUS_BAD_COMMAND, detail: "unchanged_since: the range has more than " + strconv.Itoa(rangeKeysMax) + " keys: name smaller ranges"}
	errResponseTooLarge = &refusal{status: kvpb.Status_STATUS_BAD_COMMAND, detail: "the values that are asked for exceed " + strconv.Itoa(kv.CommandBytesMax) + " bytes"}
)

// txnApplier evaluates the guards and operations of a transaction.
type txnApplier struct {
	*applyBatch
	records *recordApplier
	leases  *leaseApplier
}

// transaction applies one transaction, whole or not at all. An error means that
// the storage failed.
func (a *txnApplier) transaction(t *kvpb.Txn, v kv.Version, left *budget) (*kvpb.TxnResult, error) {
	defer a.txn.reset()
	return a.evaluate(t, v, left)
}

// evaluate is transaction over an overlay that may hold keys of other shards.
func (a *txnApplier) evaluate(t *kvpb.Txn, v kv.Version, left *budget) (*kvpb.TxnResult, error) {
	before := a.st.ks.revision
	res, err := a.guardAndRun(t, v, left)
	if err == nil {
		res.Revision, res.Revised = a.st.ks.revision, a.st.isOpen() && a.st.ks.revision != before
	}
	return res, err
}

func (a *txnApplier) guardAndRun(t *kvpb.Txn, v kv.Version, left *budget) (*kvpb.TxnResult, error) {
	if no := a.accepts(t); no != nil {
		return refused(no, v)
	}
	a.txn.writable = t.Writable
	res := &kvpb.TxnResult{Status: kvpb.Status_STATUS_OK, CommittedVersion: uint64(v)}
	failed, current, err := a.guards(t.Guards, v)
	if err != nil {
		return refused(err, v)
	}
	ops := t.Then
	if res.Succeeded = failed < 0; !res.Succeeded {
		if len(t.Otherwise) == 0 || t.Guards[failed].Fence {
			res.Status = kvpb.Status_STATUS_CONDITION_FAILED
			res.FailedGuard, res.CurrentVersion = uint32(failed), uint64(current)
			return res, nil
		}
		ops = t.Otherwise
	}
	after := *left
	if err = a.choose(ops, v); err == nil {
		res.Ops, err = a.run(ops, v, &after)
	}
	if err == nil {
		err = a.settle()
	}
	if err != nil {
		return refused(err, v)
	}
	*left = after
	if a.records.commitTxn(v) {
		res.Version = uint64(v)
	}
	return res, nil
}

// run evaluates the operations of a branch.
func (a *txnApplier) run(ops []*kvpb.Op, v kv.Version, left *budget) ([]*kvpb.OpResult, error) {
	slab, out := make([]kvpb.OpResult, len(ops)), make([]*kvpb.OpResult, len(ops))
	for i, op := range ops {
		out[i] = &slab[i]
		if err := a.op(op, v, out[i], left); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// refused returns the result of a transaction that ends with a refusal. It returns any other error.
func refused(err error, v kv.Version) (*kvpb.TxnResult, error) {
	var no *refusal
	if !errors.As(err, &no) {
		return nil, err
	}
	return &kvpb.TxnResult{Status: no.status, Reason: no.reason, Detail: no.detail, CommittedVersion: uint64(v)}, nil
}

// guards returns the index of the first guard that does not hold and its key's current version,
// or -1. v is the version of the transaction.
func (a *txnApplier) guards(guards []*kvpb.Guard, v kv.Version) (failed int, current kv.Version, err error) {
	for i, g := range guards {
		if g.Kind == kvpb.GuardKind_GUARD_UNCHANGED {
			if newest, err := a.records.changedIn(g, v); err != nil || newest > kv.Version(g.Versions[0]) {
				return i, newest, err
			}
			continue
		}
		t, err := a.records.touch(g.Key)
		if err != nil {
			return 0, 0, err
		}
		holds, err := a.holds(g, t)
		if err != nil {
			return 0, 0, err
		}
		if !holds {
			return i, t.now.version, nil
		}
	}
	return -1, 0, nil
}

func (a *txnApplier) holds(g *kvpb.Guard, t *touched) (bool, error) {
	switch g.Kind {
	case kvpb.GuardKind_GUARD_COMPARE:
		return a.compare(g, t)
	case kvpb.GuardKind_GUARD_EXISTS:
		return t.now.exists(), nil
	case kvpb.GuardKind_GUARD_ABSENT:
		return !t.now.exists(), nil
	case kvpb.GuardKind_GUARD_VERSION_EQ:
		return t.now.exists() && containsVersion(g.Versions, t.now.version), nil
	case kvpb.GuardKind_GUARD_VERSION_NE:
		return !t.now.exists() || !containsVersion(g.Versions, t.now.version), nil
	case kvpb.GuardKind_GUARD_AT_LEAST:
		n, _, err := a.number(t)
		return n >= g.Bound, err
	case kvpb.GuardKind_GUARD_AT_MOST:
		n, _, err := a.number(t)
		return n <= g.Bound, err
	default: // GUARD_VALUE_EQ; checkCommand refuses all others
		if !t.now.exists() || t.now.valueLen != len(g.Value) {
			return false, nil
		}
		rec, err := a.records.record(t)
		return err == nil && bytes.Equal(rec.value, g.Value), err
	}
}

func containsVersion(versions []uint64, v kv.Version) bool {
	for _, x := range versions {
		if x == uint64(v) {
			return true
		}
	}
	return false
}

// op evaluates one operation over what the transaction has done so far.
func (a *txnApplier) op(op *kvpb.Op, v kv.Version, out *kvpb.OpResult, left *budget) error {
	if op.Read {
		if err := a.readSmall(op, out, left); err != nil {
			return err
		}
	}
	if op.Kind == kvpb.OpKind_OP_DELETE_RANGE {
		return a.records.deleteRange(op, out, left)
	}
	if op.Kind >= kvpb.OpKind_OP_TXN && op.Kind != kvpb.OpKind_OP_LOAD {
		return a.keyspaceOp(op, v, out, left)
	}
	t, err := a.records.touch(op.Key)
	if err != nil {
		return err
	}
	out.Found, out.PreviousVersion = t.now.exists(), uint64(t.now.version)
	switch op.Kind {
	case kvpb.OpKind_OP_PUT:
		if out.ExpiresMs = a.expiry(op.TtlMs); op.KeepExpiry && t.now.exists() {
			out.ExpiresMs = t.now.expiresMs
		}
		return a.store(op, t, v, out, op.ContentType, op.Value)
	case kvpb.OpKind_OP_LOAD:
		return a.load(op, t, v, out)
	case kvpb.OpKind_OP_DELETE:
		if t.now.exists() {
			t.remove()
			out.Deleted = 1
		}
	case kvpb.OpKind_OP_ADD:
		return a.add(op, t, v, out)
	case kvpb.OpKind_OP_TOUCH:
		if t.now.revisions().lease != 0 {
			return errKeyLeased
		}
		if t.now.exists() {
			out.ExpiresMs = a.expiry(op.TtlMs)
			err = a.records.setExpiry(t, out.ExpiresMs)
		}
		return err
	case kvpb.OpKind_OP_GET:
		if !t.now.exists() {
			return nil
		}
		if left.bytes -= len(t.key) + t.now.valueLen; left.bytes < 0 {
			return errResponseTooLarge
		}
		out.Item, err = a.records.item(t)
		return err
	}
	return nil
}

// expiry returns the time at which a time to live ends, 0 for none.
func (a *applyBatch) expiry(ttlMs int64) int64 {
	if ttlMs == 0 {
		return 0
	}
	now := max(a.st.applied.NowMs, 0)
	if now > math.MaxInt64-ttlMs {
		return math.MaxInt64
	}
	return now + ttlMs
}

// number returns the decimal value of a key and its record, zero if the key does not exist.
func (a *txnApplier) number(t *touched) (n int64, rec record, err error) {
	if !t.now.exists() {
		return 0, rec, nil
	}
	if rec, err = a.records.record(t); err != nil {
		return 0, rec, err
	}
	if n, err = strconv.ParseInt(string(rec.value), 10, 64); err != nil {
		return 0, rec, errNotNumber
	}
	return n, rec, nil
}

// add is OP_ADD: it keeps an expiry and a content type unless it is given others.
func (a *txnApplier) add(op *kvpb.Op, t *touched, v kv.Version, out *kvpb.OpResult) error {
	number, rec, err := a.number(t)
	if err != nil {
		return err
	}
	expires, contentType := a.expiry(op.TtlMs), op.ContentType
	if op.TtlMs == 0 || op.KeepExpiry && t.now.exists() {
		expires = rec.expiresMs
	}
	if contentType == "" {
		contentType = string(rec.contentType)
	}
	sum := number + op.Delta
	if (op.Delta > 0) != (sum > number) && op.Delta != 0 {
		return errOverflow
	}
	out.Number, out.ExpiresMs = sum, expires
	return a.store(op, t, v, out, contentType, strconv.AppendInt(nil, sum, 10))
}
