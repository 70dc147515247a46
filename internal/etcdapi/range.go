package etcdapi

import (
	"bytes"
	"cmp"
	"context"
	"math"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/kv"
)

// Range reads a key or a range.
func (s *Server) Range(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	op := kv.ClientScan
	if len(r.RangeEnd) == 0 {
		op = kv.ClientGet
	}
	return serve(ctx, s, op, func(c *call) (*pb.RangeResponse, error) {
		if err := checkRange(r); err != nil {
			return nil, err
		}
		return retryWhileFull(c, func() (*pb.RangeResponse, error) { return c.wholeRange(r) })
	})
}

func (c *call) wholeRange(r *pb.RangeRequest) (*pb.RangeResponse, error) {
	v := &view{revision: r.Revision, stale: r.Serializable}
	resp, err := c.readRange(r, v, nil)
	if err == nil {
		resp.Header = c.s.header(v.current)
	}
	return resp, err
}

// RangeStream reads a range in parts. The last one has the header and the count.
func (s *Server) RangeStream(r *pb.RangeRequest, stream pb.KV_RangeStreamServer) error {
	_, err := serve(stream.Context(), s, kv.ClientScan, func(c *call) (none struct{}, err error) {
		if err := checkRange(r); err != nil {
			return none, err
		}
		if filtered(r) {
			return none, status.Error(codes.Unimplemented, "RangeStream does not support revision filters")
		} else if sorted(r) && r.SortOrder != pb.RangeRequest_NONE {
			return none, status.Error(codes.Unimplemented, "RangeStream does not support custom sort orders")
		}
		last, err := c.streamRange(r, func(kvs []*mvccpb.KeyValue) error {
			c.WaitsIn(outboxOf(c.life, s.opts.Gateway))
			err := stream.Send(&pb.RangeStreamResponse{RangeResponse: &pb.RangeResponse{Kvs: kvs}})
			c.Sent()
			c.Renew()
			return cmp.Or(err, c.StillAllowed())
		})
		if err != nil {
			return none, err
		}
		c.WaitsIn(outboxOf(c.life, s.opts.Gateway))
		return none, stream.Send(&pb.RangeStreamResponse{RangeResponse: last})
	})
	return err
}

// streamRange passes the first parts of a range to send, and returns the last one.
func (c *call) streamRange(r *pb.RangeRequest, send func([]*mvccpb.KeyValue) error) (*pb.RangeResponse, error) {
	if !sorted(r) {
		v := &view{revision: r.Revision, stale: r.Serializable}
		last, err := c.readRange(r, v, send)
		if err == nil {
			last.Header = c.s.header(v.current)
		}
		return last, err
	}
	last, err := retryWhileFull(c, func() (*pb.RangeResponse, error) { return c.wholeRange(r) })
	for i, size := 0, 0; err == nil && i < len(last.Kvs); i++ {
		if size += proto.Size(last.Kvs[i]); size > pageBytes && i > 0 {
			err = send(last.Kvs[:i])
			last.Kvs, i, size = last.Kvs[i:], -1, 0
		}
	}
	return last, err
}

func sorted(r *pb.RangeRequest) bool {
	return r.SortTarget != pb.RangeRequest_KEY || r.SortOrder == pb.RangeRequest_DESCEND
}

func filtered(r *pb.RangeRequest) bool {
	return r.MinModRevision != 0 || r.MaxModRevision != 0 || r.MinCreateRevision != 0 || r.MaxCreateRevision != 0
}

func needsValues(r *pb.RangeRequest) bool {
	return !r.KeysOnly || r.SortTarget == pb.RangeRequest_VALUE
}

// readRange returns the response to r without its header. If send is not nil, it gets all pages but the last.
func (c *call) readRange(r *pb.RangeRequest, v *view, send func([]*mvccpb.KeyValue) error) (*pb.RangeResponse, error) {
	resp, keys := &pb.RangeResponse{}, c.span(r.Key, r.RangeEnd)
	if r.CountOnly {
		got, err := c.page(keys, v, paging{count: true})
		resp.Count = got.count
		return resp, err
	}
	// Only the order of the keys lets the shard stop at the limit.
	limited := r.Limit > 0 && r.SortTarget == pb.RangeRequest_KEY && !filtered(r)
	p := paging{limit: math.MaxInt64, values: needsValues(r)}
	if limited {
		p.limit, p.count, p.reverse = r.Limit, true, sorted(r)
	}
	read := func() (page, error) { return c.page(keys, v, p) }
	for more := true; more && p.limit > 0; p.count = false {
		if send != nil && len(resp.Kvs) > 0 {
			filterAndSort(r, resp)
			if err := send(resp.Kvs); err != nil {
				return nil, err
			}
			resp.Kvs = nil
			c.DropRange()
		}
		got, err := read()
		if send != nil && err != nil && kv.CodeOf(err) == kv.CodeOverloaded { // a stream cannot begin again
			got, err = retryWhileFull(c, read)
		}
		if err != nil {
			return nil, err
		}
		if resp.Kvs == nil {
			resp.Kvs = got.kvs
		} else {
			resp.Kvs = append(resp.Kvs, got.kvs...)
		}
		if p.count {
			resp.Count, resp.More = got.count, got.count > r.Limit
		} else if !limited {
			resp.Count += int64(len(got.kvs))
		}
		keys, more, p.limit = got.rest, got.more, p.limit-int64(len(got.kvs))
	}
	filterAndSort(r, resp)
	return resp, nil
}

// filterAndSort filters, sorts and shortens a response whose keys are in their order.
func filterAndSort(r *pb.RangeRequest, resp *pb.RangeResponse) {
	outside := func(n, least, most int64) bool { return least != 0 && n < least || most != 0 && n > most }
	resp.Kvs = slices.DeleteFunc(resp.Kvs, func(p *mvccpb.KeyValue) bool {
		return outside(p.ModRevision, r.MinModRevision, r.MaxModRevision) || outside(p.CreateRevision, r.MinCreateRevision, r.MaxCreateRevision)
	})
	if sorted(r) {
		slices.SortStableFunc(resp.Kvs, func(a, b *mvccpb.KeyValue) int {
			if r.SortOrder == pb.RangeRequest_DESCEND {
				a, b = b, a
			}
			switch r.SortTarget {
			case pb.RangeRequest_VERSION:
				return cmp.Compare(a.Version, b.Version)
			case pb.RangeRequest_CREATE:
				return cmp.Compare(a.CreateRevision, b.CreateRevision)
			case pb.RangeRequest_MOD:
				return cmp.Compare(a.ModRevision, b.ModRevision)
			case pb.RangeRequest_VALUE:
				return bytes.Compare(a.Value, b.Value)
			default:
				return bytes.Compare(a.Key, b.Key)
			}
		})
	}
	if r.Limit > 0 && int64(len(resp.Kvs)) > r.Limit {
		resp.Kvs, resp.More = resp.Kvs[:r.Limit], true
	}
	if r.KeysOnly {
		for _, p := range resp.Kvs {
			p.Value = nil
			if r.SortTarget != pb.RangeRequest_VALUE {
				p.Lease = 0 // as etcd 3.7, which then reads only its index
			}
		}
	}
}
