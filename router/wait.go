package router

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/internal/timing"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/router/routerpb"
)

// turnWait is how long the leader of a shard keeps a request that waits for a key to be removed. After
// that, the place of a client that has left is free.
const turnWait = 2 * time.Second

// TxnWait is Txn for a transaction that needs a key not to exist, such as a lock. While another client
// has the key, TxnWait waits for up to wait, and tries again when the key was removed. Of all requests
// that wait for a key, at any node, the one that has waited for the longest time tries first, unless it
// is just asking again, as each does every two seconds. waited is how long the client has waited with
// requests before this one, and counts, too.
//
// ctx has to leave time for the tries, too. TxnWait calls still at least every two seconds, and returns
// its error.
//
// All tries have the caller's id. Only the last one's answer is remembered if the key still exists.
// Therefore a copy of a try that arrives late cannot create the key after the caller was refused it.
func (r *Router) TxnWait(ctx context.Context, txn *kvpb.Txn, id *kvpb.RequestID, waited, wait time.Duration, still func() error) (kv.Written, error) {
	began, refused := time.Now().Add(-waited), false
	wait += waited
	for {
		last := time.Since(began) >= wait
		if id != nil {
			id = proto.CloneOf(id)
			id.Waits = !last
		}
		written, err := r.Txn(ctx, txn, id)
		last = last || id != nil && written.Replayed // the caller was refused before
		if key := blockingKey(txn, written.Result); key != nil && !last {
			refused = true
			if err = r.awaitRemoval(ctx, key, began, wait, still); err == nil {
				continue
			}
		}
		if err != nil && refused && id != nil {
			e := *asError(err)
			e.Outcome = kv.OutcomeUnknown // a copy of an earlier try may still arrive
			err = &e
		}
		return written, err
	}
}

// blockingKey returns the key because of which a transaction was refused, if it can succeed once that key
// was removed.
func blockingKey(txn *kvpb.Txn, result *kvpb.TxnResult) []byte {
	if result.GetStatus() != kvpb.Status_STATUS_CONDITION_FAILED {
		return nil
	}
	if g := txn.Guards[result.FailedGuard]; g.Kind == kvpb.GuardKind_GUARD_ABSENT {
		return g.Key
	}
	return nil
}

// awaitRemoval returns when a key does not exist and no request has waited for that longer than this
// one, which began at began. It also returns when the time to wait is over.
func (r *Router) awaitRemoval(ctx context.Context, key []byte, began time.Time, wait time.Duration, still func() error) error {
	if !r.watches.feeds.Reserve(1) {
		return kv.Errorf(kv.CodeOverloaded, kv.OutcomeNotApplied, "too many requests wait at this node: use another one")
	}
	defer r.watches.feeds.Release(1)
	defer timing.From(ctx).Lap(timing.Wait)
	ctx, cancel := context.WithDeadline(timing.Without(ctx), began.Add(wait))
	defer cancel()
	t := &kvpb.Tail{Start: key, End: append(key[:len(key):len(key)], 0)}
	for {
		if err := still(); err != nil {
			return err
		}
		waitedUs := max(time.Since(began).Microseconds(), 1)
		resp, err := r.sendTail(ctx, &routerpb.ForwardTail{Tail: t, WaitUs: uint64(turnWait.Microseconds()), WaitedUs: uint64(waitedUs)})
		switch {
		case time.Since(began) >= wait:
			return nil
		case err != nil:
			e := *asError(err)
			e.Outcome = kv.OutcomeNotApplied
			return &e
		case !resp.Gets[0].Found:
			return nil
		case r.overdue(resp.Gets[0].Item):
			_, _ = r.Get(ctx, key, kv.ReadOptions{}) // has the shard delete it; the next tail reports errors
		}
	}
}
