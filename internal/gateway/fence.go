package gateway

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"

	"github.com/cespare/xxhash/v2"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// Fence returns the condition that a lock is still held: its key has the version that it was acquired with.
func Fence(key []byte, v kv.Version) *kvpb.Guard {
	return &kvpb.Guard{Key: key, Kind: kvpb.GuardKind_GUARD_VERSION_EQ, Versions: []uint64{uint64(v)}, Fence: true}
}

func (w *Write) fenced() bool { return len(w.Fences) > 0 || w.BadFences != nil }

// passFences returns an error if one of the fences, which are the first conditions of a transaction,
// was false. Otherwise it makes the result one of the other conditions alone.
func passFences(fences []*kvpb.Guard, written kv.Written) error {
	res := written.Result
	switch {
	case res.Status != kvpb.Status_STATUS_CONDITION_FAILED:
		return nil
	case int(res.FailedGuard) >= len(fences):
		res.FailedGuard -= uint32(len(fences))
		return nil
	}
	return &kv.Error{
		Code: kv.CodeFenceLost, Outcome: kv.OutcomeNotApplied, Shard: written.Served.Shard,
		Detail: "the lock " + strconv.Quote(string(fences[res.FailedGuard].Key)) +
			" has expired or has another holder: stop, and acquire it again before you write",
	}
}

// fencedBatch is a batch under fences, which may lie in other shards than its keys. It applies as many
// operations as possible together, in one transaction with the fences, and finds out which of them are
// refused. What it does next depends only on answers that the shards remember. So a request that is sent
// again with the same id takes the same way.
type fencedBatch struct {
	r    *Request
	w    Write
	id   *kvpb.RequestID
	txns []*kvpb.Txn // each has one operation and its conditions
	out  []kv.BatchResult
}

// applyFenced is Batch for a request with fences.
func (r *Request) applyFenced(txns []*kvpb.Txn, w Write) []kv.BatchResult {
	b := fencedBatch{r: r, w: w, id: r.id(&w), txns: txns, out: make([]kv.BatchResult, len(txns))}
	var ops []int
	keys := map[string]bool{}
	for i, txn := range txns {
		key := string(txn.Then[0].Key)
		if keys[key] { // its condition may depend on the earlier operation
			b.apply(ops)
			ops = nil
			clear(keys)
		}
		ops, keys[key] = append(ops, i), true
	}
	b.apply(ops)
	return b.out
}

// apply applies operations on different keys.
func (b *fencedBatch) apply(ops []int) {
	all := &kvpb.Txn{}
	for _, i := range ops {
		all.Then = append(all.Then, b.txns[i].Then...)
		all.Guards = append(all.Guards, b.txns[i].Guards...)
	}
	for _, c := range all.Guards {
		all.Otherwise = append(all.Otherwise, &kvpb.Op{Kind: kvpb.OpKind_OP_GET, Key: c.Key})
	}
	written, err := b.r.txn(all, &b.w, partID(b.id, ops))
	switch code := kv.CodeOf(err); {
	case len(ops) > 1 && (code == kv.CodeConflict || code == kv.CodeTooLarge || code == kv.CodeInvalid):
		b.apply(ops[:len(ops)/2])
		b.apply(ops[len(ops)/2:])
	case err != nil || written.Result.Succeeded:
		for n, i := range ops {
			b.out[i] = kv.BatchResult{Written: written, Err: err}
			if err == nil {
				b.out[i].Written.Result = &kvpb.TxnResult{Version: written.Result.Version, Ops: written.Result.Ops[n : n+1]}
			}
		}
	default:
		if left := b.refuse(ops, written); len(left) > 0 {
			b.apply(left)
		}
	}
}

// refuse answers those operations whose conditions are false, and returns the others. At least one
// condition was false, so written has the present state of their keys.
func (b *fencedBatch) refuse(ops []int, written kv.Written) (left []int) {
	states := written.Result.Ops
	for _, i := range ops {
		refused := false
		for _, c := range b.txns[i].Guards {
			now := states[0]
			states = states[1:]
			holds := now.Found == (c.Kind != kvpb.GuardKind_GUARD_ABSENT)
			if c.Kind == kvpb.GuardKind_GUARD_VERSION_EQ {
				holds = holds && slices.Contains(c.Versions, now.PreviousVersion)
			}
			if !holds && !refused {
				refused = true
				b.out[i].Written = written
				b.out[i].Written.Result = &kvpb.TxnResult{Status: kvpb.Status_STATUS_CONDITION_FAILED, CurrentVersion: now.PreviousVersion}
			}
		}
		if !refused {
			left = append(left, i)
		}
	}
	return left
}

// partID returns the id of a part of a request, nil if the request has none.
func partID(id *kvpb.RequestID, part []int) *kvpb.RequestID {
	if id == nil {
		return nil
	}
	text := fmt.Appendf(nil, "%x %v", id.Lo, part)
	return &kvpb.RequestID{Hi: id.Hi, Lo: xxhash.Sum64(text), IssuedMs: id.IssuedMs, Fingerprint: id.Fingerprint}
}

// fencedPageKeys is how many keys of a range are deleted in one transaction with the fences. That is
// less than it may delete, because other clients can add keys in between.
const fencedPageKeys = kv.OpsMax / 2

// deleteFenced is DeleteRange for a request with fences.
func (r *Request) deleteFenced(span kv.Span, w *Write) (deleted int, err error) {
	id := r.id(w)
	for n := 1; bytes.Compare(span.Start, span.End) < 0; n++ {
		// The caller may delete the keys, and does not learn them.
		call := newCall(r.ctx, r, r.senderOf(work{key: span.Start}))
		page, err := r.g.opts.Data.Scan(call, kv.ScanRequest{Start: span.Start, End: span.End, KeysOnly: true, Limit: fencedPageKeys})
		call.End()
		if err != nil {
			e := *kv.AsError(err)
			e.Outcome = kv.OutcomeNotApplied
			return deleted, &e
		}
		op := &kvpb.Op{Kind: kvpb.OpKind_OP_DELETE_RANGE, Key: span.Start, EndKey: span.End}
		if page.More {
			op.EndKey = page.Resume
		}
		written, err := r.txn(&kvpb.Txn{Then: []*kvpb.Op{op}}, w, partID(id, []int{n}))
		if kv.CodeOf(err) == kv.CodeConflict {
			continue // there are too many keys by now
		}
		if err != nil {
			return deleted, err
		}
		deleted += int(written.Result.Ops[0].Deleted)
		span.Start = written.Result.Ops[0].Resume
	}
	return deleted, nil
}
