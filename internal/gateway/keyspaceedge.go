package gateway

import (
	"context"
	"iter"
	"slices"

	"github.com/quorate-db/quorate/internal/access"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// RangeBytesMax bounds the bytes that a node holds for responses that cannot be divided into pages.
const RangeBytesMax = 512 << 20

// HoldRange counts bytes of a response that cannot be divided, until DropRange or the end of the request.
func (r *Request) HoldRange(bytes int64) error {
	if !r.g.ranges.take(bytes) {
		return errAnswersHeld()
	}
	r.ranges += bytes
	return nil
}

// DropRange releases what HoldRange has counted.
func (r *Request) DropRange() {
	if r.ranges > 0 {
		r.g.ranges.give(r.ranges)
		r.ranges = 0
	}
}

// KeyspaceData is a Data that has keyspaces.
type KeyspaceData interface {
	// ReadKeyspace has the keyspace with a prefix answer a read.
	ReadKeyspace(ctx context.Context, prefix []byte, req *kvpb.ReadRequest, opts kv.ReadOptions) (*kvpb.ReadResponse, kv.Served, error)
}

// ReadKeyspace reads keys, their number or leases from the keyspace with a prefix. A lease
// needs a reader of its keys, and the list of leases one of the whole keyspace. The keys count as with
// HoldRange.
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
	if err := r.mayRead(spans...); err != nil {
		return nil, kv.Served{}, err
	}
	resp, served, err := r.g.readKeyspace(r.ctx, prefix, &kvpb.ReadRequest{Gets: req.Gets, Scan: req.Scan, Count: req.Count, Leases: leases}, opts)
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
	return resp, served, r.HoldRange(sizeOf(resp))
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

func (g *Gateway) readKeyspace(ctx context.Context, prefix []byte, req *kvpb.ReadRequest, opts kv.ReadOptions) (*kvpb.ReadResponse, kv.Served, error) {
	data, ok := g.opts.Data.(KeyspaceData)
	if !ok {
		return nil, kv.Served{}, kv.Refused(kvpb.Reason_REASON_NO_KEYSPACE, kv.OutcomeNone, "this node has no keyspaces")
	}
	return data.ReadKeyspace(ctx, prefix, req, opts)
}

// MayRead returns an error unless the caller may read all keys of a range.
func (r *Request) MayRead(keys kv.Span) error { return r.mayRead(keys) }

// WatchUnchecked is Watch for an edge that serves many watches from one. It does not ask the policy: the
// edge passes on only changes in ranges for which MayRead has agreed. Another goroutine may run it while
// the request lasts.
func (r *Request) WatchUnchecked(ctx context.Context, req kv.WatchRequest) iter.Seq2[kv.Changes, error] {
	return r.g.opts.Data.Watch(ctx, req)
}

// TokenOfCertificate makes Admit identify a caller without a token by the common name of its
// certificate, which the edge has verified.
func (r *Request) TokenOfCertificate(commonName string) { r.commonName = commonName }

// StatusUnchecked reads a keyspace's status, but no key. It does not ask the policy. Another goroutine may
// call it while the request lasts.
func (r *Request) StatusUnchecked(ctx context.Context, prefix []byte, opts kv.ReadOptions) (kv.Served, error) {
	_, served, err := r.g.readKeyspace(ctx, prefix, &kvpb.ReadRequest{}, opts)
	return served, err
}
