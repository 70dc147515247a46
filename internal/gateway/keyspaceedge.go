package gateway

import (
	"context"
	"iter"
	"slices"
	"sync"
	"time"

	"github.com/quorate-db/quorate/internal/access"
	"github.com/quorate-db/quorate/internal/admission"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// RangeBytesMax is the default limit of the bytes that a node holds for responses that cannot be divided into pages.
const RangeBytesMax = 512 << 20

// holdRange makes the request hold n bytes of a response that cannot be divided, until DropRange or its
// end. Small ones always fit, because their number is limited. Those of single keys may exceed the budget
// by an eighth, so that ranges cannot keep them out.
func (h *held) holdRange(n int64, single bool) error {
	b, more := &h.g.ranges, n-h.ranges
	bound := func(size int64) int64 {
		if single {
			return size + size/8
		}
		return size
	}
	if more <= 0 || n <= answerBytesSmall {
		b.Force(more)
	} else if !b.TakeWithin(more, bound) {
		h.g.outboxes.makeRoom(b, more) // for the next try
		return errResponsesHeld()
	}
	h.ranges = n
	return nil
}

// DropRange releases what holdRange has counted.
func (h *held) DropRange() {
	if h.ranges > 0 {
		h.g.ranges.Release(h.ranges)
		h.ranges = 0
	}
}

// KeyspaceData is a Data that has keyspaces.
type KeyspaceData interface {
	// ReadKeyspace has the keyspace with a prefix answer a read.
	ReadKeyspace(ctx context.Context, prefix []byte, req *kvpb.ReadRequest, opts kv.ReadOptions) (*kvpb.ReadResponse, kv.Served, error)
}

// ReadKeyspace reads keys, their number or leases from the keyspace with a prefix. A lease
// needs a reader of its keys, and the list of leases one of the whole keyspace. The keys count as with
// holdRange.
func (r *Request) ReadKeyspace(prefix []byte, req *kvpb.ReadRequest, opts kv.ReadOptions) (*kvpb.ReadResponse, kv.Served, error) {
	var spans []kv.Span
	for _, key := range req.Gets {
		spans = append(spans, kv.KeySpan(key))
	}
	if s := req.Scan; s != nil {
		spans = append(spans, kv.Span{Start: s.Start, End: s.End})
	}
	if c := req.Count; c != nil {
		spans = append(spans, kv.Span{Start: c.Start, End: c.End})
	}
	leases, whole := req.Leases, kv.Span{Start: prefix, End: kv.PrefixEnd(prefix)}
	if leases.GetId() != 0 && r.mayRead(whole) != nil && r.MayUse(whole) {
		leases = &kvpb.LeaseQuery{Id: leases.Id, Keys: true}
	} else if leases != nil || len(spans) == 0 {
		spans = append(spans, whole)
	}
	if len(spans) > 0 {
		r.reach(spans[0].Start)
	}
	if err := r.mayRead(spans...); err != nil {
		return nil, kv.Served{}, err
	}
	w := work{key: prefix, cost: admission.Cost(len(req.Gets), 0)}
	if req.Scan != nil || req.Count != nil {
		w.cost = admission.CostScan
	}
	call, err := r.queue(r.ctx, w)
	if err != nil {
		return nil, kv.Served{}, err
	}
	// The size of the last such read, if that was large, needs room before anything is read.
	held, single, sizes := r.ranges, len(req.Gets) == 1 && req.Scan == nil, &r.g.largePages
	if single {
		sizes = &r.g.large
	}
	keys := single || req.Scan != nil && !req.Scan.KeysOnly
	if keys && held == 0 && sizes.size(spans[0].Start) > 0 {
		if err := awaitShard(r, prefix, 0); err != nil {
			return nil, kv.Served{}, err
		}
	}
	if keys {
		if err := r.holdRange(held+sizes.size(spans[0].Start), single); err != nil {
			return nil, kv.Served{}, err
		}
	}
	call.Bytes = r.held.bytes()
	resp, served, err := r.g.ReadUnchecked(call, prefix, &kvpb.ReadRequest{Gets: req.Gets, Scan: req.Scan, Count: req.Count, Leases: leases}, opts)
	call.End()
	if err != nil {
		return nil, served, err
	}
	for _, l := range resp.Leases {
		if slices.ContainsFunc(l.Keys, func(key []byte) bool { return r.may(access.Op{Act: access.Read, Key: key}) != nil }) {
			return nil, served, forbidden("the role reader on all keys of the lease")
		}
		if !req.Leases.Keys {
			l.Keys = nil
		}
	}
	size := sizeOf(resp)
	if keys {
		sizes.note(spans[0].Start, size)
	}
	return resp, served, r.holdRange(held+size, single)
}

// itemBytes is about what a key takes in memory beside its bytes and those of its value.
const itemBytes = 128

func sizeOf(resp *kvpb.ReadResponse) int64 {
	n := itemBytes * (len(resp.Items) + len(resp.Leases))
	for _, item := range resp.Items {
		n += len(item.Key) + len(item.Value)
	}
	for _, got := range resp.Gets {
		n += len(got.Item.GetValue())
	}
	for _, l := range resp.Leases {
		n += int(l.Bytes) * min(len(l.Keys), 1)
	}
	return int64(n)
}

// ReadUnchecked is ReadKeyspace without a caller. The edge passes on only the status, and changes in ranges
// for which MayRead has agreed.
func (g *Gateway) ReadUnchecked(ctx context.Context, prefix []byte, req *kvpb.ReadRequest, opts kv.ReadOptions) (*kvpb.ReadResponse, kv.Served, error) {
	data, ok := g.opts.Data.(KeyspaceData)
	if !ok {
		return nil, kv.Served{}, kv.Refused(kvpb.Reason_REASON_NO_KEYSPACE, kv.OutcomeNone, "this node has no keyspaces")
	}
	return data.ReadKeyspace(ctx, prefix, req, opts)
}

// WatchUnchecked is Watch for an edge that serves many watches from one. It does not ask the policy: the
// edge passes on only changes in ranges for which MayRead has agreed.
func (g *Gateway) WatchUnchecked(ctx context.Context, req kv.WatchRequest) iter.Seq2[kv.Changes, error] {
	return g.opts.Data.Watch(ctx, req)
}

// RenewLeases renews leases of the keyspace with a prefix, many in one log entry, and answers in their order.
// It sends all entries at once. Each renewal counts as an operation.
func (r *Request) RenewLeases(keyspace string, prefix []byte, ids []int64) ([]kv.BatchResult, error) {
	began, txns := time.Now(), make([]*kvpb.Txn, len(ids))
	for i, id := range ids {
		txns[i] = &kvpb.Txn{Keyspace: keyspace, Then: []*kvpb.Op{{Kind: kvpb.OpKind_OP_RENEW, Key: prefix, Lease: id}}}
	}
	if err := r.mayRun(txns...); err != nil {
		return nil, err
	}
	results := make([]kv.BatchResult, len(ids))
	var batches sync.WaitGroup
	for from := 0; from < len(txns); from += kv.OpsMax {
		batches.Go(func() {
			copy(results[from:], r.g.opts.Data.Batch(r.ctx, txns[from:min(from+kv.OpsMax, len(txns))], nil))
		})
	}
	batches.Wait()
	for i := 0; i < len(results) && r.g.opts.Count != nil; i++ {
		op := Operation{Op: kv.ClientChange, Duration: time.Since(began)}
		if err := results[i].Err; err != nil {
			op.Code, op.Outcome = kv.CodeOf(err), kv.OutcomeOf(err)
		}
		r.g.opts.Count(op)
	}
	return results, nil
}
