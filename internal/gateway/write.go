package gateway

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"time"

	"github.com/quorate-db/quorate/internal/access"
	"github.com/quorate-db/quorate/internal/admission"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// Write is what a client says about a write beside its operations. The zero value says nothing.
type Write struct {
	// Key, if not empty, lets the client send the request again: it is applied once.
	Key string
	// Fingerprint is the edge's hash of the request's content, so that a Key that is used for another
	// request is refused. Shards remember it, so it must stay the same from release to release.
	Fingerprint uint64

	// Fences are locks that must still be held, or nothing is applied. See Fence.
	Fences []*kvpb.Guard
	// BadFences is why the edge could not read the fences. Every transaction fails with it.
	BadFences error

	// Wait is how long Txn waits for the removal of a key that must not exist. The request's timeout
	// begins after that. Waited is how long the client has waited with earlier requests.
	Wait, Waited time.Duration
}

// id returns the id of a write, nil if it has no key. It is a hash of the key and the id of the caller's
// token ("" without tokens), so the ids of different callers differ. The id is dated by this node's
// clock now, because the time of the client's first attempt is not known: a retry after
// kv.RequestIDWindow is a new request.
func (r *Request) id(w *Write) *kvpb.RequestID {
	if w.Key == "" {
		return nil
	}
	caller := ""
	if r.who != nil {
		caller = r.who.Token.ID
	}
	sum := sha256.Sum256([]byte(caller + "\x00" + w.Key))
	return &kvpb.RequestID{
		Hi:          binary.BigEndian.Uint64(sum[:8]),
		Lo:          binary.BigEndian.Uint64(sum[8:16]),
		IssuedMs:    r.g.opts.Now().UnixMilli(),
		Fingerprint: w.Fingerprint,
	}
}

// Txn applies one transaction, and may change it. As in Data, a false condition is not an error.
func (r *Request) Txn(txn *kvpb.Txn, w Write) (kv.Written, error) {
	r.reachTxn(txn)
	if w.Wait > 0 {
		before := r.slot
		if r.EnterWatch() != nil {
			return kv.Written{}, refuse(kv.CodeOverloaded, "too many requests wait at this node")
		}
		defer r.leaveWatch(before)
		r.g.waitingWrites.Add(1)
		defer r.g.waitingWrites.Add(-1)
	}
	return r.txn(txn, &w, r.id(&w))
}

// txn applies a transaction if the caller may, and if the fences stand.
func (r *Request) txn(txn *kvpb.Txn, w *Write, id *kvpb.RequestID) (written kv.Written, err error) {
	if w.BadFences != nil {
		return written, w.BadFences
	}
	if len(w.Fences) > 0 {
		txn.Guards = append(slices.Clip(w.Fences), txn.Guards...)
	}
	if err := r.mayRun(txn); err != nil {
		return written, err
	}
	call, err := r.queue(r.ctx, workOf(txn))
	if err != nil {
		return written, err
	}
	if w.Wait > 0 {
		written, err = r.txnLater(txn, w, id)
	} else {
		written, err = r.g.opts.Data.Txn(call, txn, id)
		call.End()
	}
	if err == nil && len(w.Fences) > 0 {
		err = passFences(w.Fences, written)
	}
	return written, err
}

// txnLater applies a transaction that waits for a key to be removed. A token that was revoked ends the
// wait, as does Drain.
func (r *Request) txnLater(txn *kvpb.Txn, w *Write, id *kvpb.RequestID) (kv.Written, error) {
	call := newCall(r.life, r, r.senderOf(workOf(txn)))
	defer call.End()
	ctx, cancel := context.WithTimeout(call, w.Wait+r.timeout)
	defer cancel()
	r.leaveQueue(false)
	return r.g.opts.Data.TxnWait(ctx, txn, id, w.Waited, w.Wait, func() error {
		r.waited = true
		if r.g.Draining() {
			return refuse(kv.CodeDraining, "this node is shutting down")
		}
		return r.StillAllowed()
	})
}

// mayRun returns an error unless the caller may do all that the transactions may do.
func (id *identity) mayRun(txns ...*kvpb.Txn) error {
	if id.g.Open() {
		return nil
	}
	ops := id.ops[:0]
	for _, txn := range txns {
		id.limitLeases(txn)
		ops = access.AppendTxn(ops, txn)
	}
	return id.mayAll(ops)
}

// Batch applies independent transactions, each of one operation with conditions on the existence or the
// version of its key. If one of them is denied, so are all.
func (r *Request) Batch(txns []*kvpb.Txn, w Write) ([]kv.BatchResult, error) {
	if len(txns) > 0 {
		r.reachTxn(txns[0])
	}
	if err := r.mayRun(txns...); err != nil {
		return nil, err
	}
	call, err := r.queue(r.ctx, workOf(txns...))
	if err != nil {
		return nil, err
	}
	if w.fenced() {
		return r.applyFenced(txns, w), nil
	}
	defer call.End()
	return r.g.opts.Data.Batch(call, txns, r.id(&w)), nil
}

// DeleteRange deletes a range, and returns how many keys it had, also with an error. It is not atomic.
func (r *Request) DeleteRange(span kv.Span, w Write) (int, error) {
	r.reach(span.Start)
	if err := r.may(access.Op{Act: access.Write, Ranged: true, Key: span.Start, End: span.End}); err != nil {
		return 0, err
	}
	call, err := r.queue(r.ctx, work{key: span.Start, cost: admission.CostScan})
	if err != nil {
		return 0, err
	}
	if w.fenced() {
		return r.deleteFenced(span.Bounded(), &w)
	}
	defer call.End()
	return r.g.opts.Data.DeleteRange(call, span.Start, span.End, r.id(&w))
}
