package gateway

import (
	"context"
	"iter"

	"google.golang.org/protobuf/proto"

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

// ReadKeyspace reads keys, their number or leases from the keyspace with a prefix. Leases need a reader of
// the whole keyspace. The keys count as with HoldRange.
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
	if req.Leases != nil || len(spans) == 0 {
		spans = append(spans, kv.Span{Start: prefix, End: kv.PrefixEnd(prefix)})
	}
	if err := r.mayRead(spans...); err != nil {
		return nil, kv.Served{}, err
	}
	resp, served, err := r.g.readKeyspace(r.ctx, prefix, &kvpb.ReadRequest{Gets: req.Gets, Scan: req.Scan, Count: req.Count, Leases: req.Leases}, opts)
	if err != nil {
		return nil, served, err
	}
	return resp, served, r.HoldRange(int64(proto.Size(resp)))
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
