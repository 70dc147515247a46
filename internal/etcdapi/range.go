package etcdapi

import (
	"bytes"
	"cmp"
	"context"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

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
		v := &view{revision: r.Revision, stale: r.Serializable}
		resp, err := c.readRange(r, v, nil)
		if err == nil {
			resp.Header = s.header(v.current)
		}
		return resp, err
	})
}

// RangeStream reads a range in parts. The last one has the header and the count.
func (s *Server) RangeStream(r *pb.RangeRequest, stream pb.KV_RangeStreamServer) error {
	_, err := serve(stream.Context(), s, kv.ClientScan, func(c *call) (none struct{}, err error) {
		if err := checkRange(r); err != nil {
			return none, err
		}
		if sorted(r) || filtered(r) {
			return none, status.Error(codes.Unimplemented, "RangeStream supports neither sorting nor filters")
		}
		v := &view{revision: r.Revision, stale: r.Serializable}
		last, err := c.readRange(r, v, func(kvs []*mvccpb.KeyValue) error {
			err := stream.Send(&pb.RangeStreamResponse{RangeResponse: &pb.RangeResponse{Kvs: kvs}})
			c.Renew()
			return cmp.Or(err, c.StillAllowed())
		})
		if err != nil {
			return none, err
		}
		last.Header = s.header(v.current)
		return none, stream.Send(&pb.RangeStreamResponse{RangeResponse: last})
	})
	return err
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
func (c *call) readRange(r *pb.RangeRequest, v *view, send func([]*mvccpb.KeyValue) error) (_ *pb.RangeResponse, err error) {
	resp, rest := &pb.RangeResponse{}, c.span(r.Key, r.RangeEnd)
	if r.CountOnly {
		resp.Count, err = c.count(rest, v)
		return resp, err
	}
	all, whole := rest, r.Limit <= 0 || sorted(r) || filtered(r)
	for more := true; more; {
		if !whole && resp.Count == r.Limit {
			n, err := c.countRest(all, rest, resp.Count, append(c.key(resp.Kvs[len(resp.Kvs)-1].Key), 0), v)
			resp.Count, resp.More = resp.Count+n, n > 0
			arrange(r, resp)
			return resp, err
		}
		if send != nil && len(resp.Kvs) > 0 {
			arrange(r, resp)
			if err := send(resp.Kvs); err != nil {
				return nil, err
			}
			resp.Kvs = nil
			c.DropRange()
		}
		limit := int64(kv.ScanItemsMax)
		if !whole {
			limit = min(limit, r.Limit-resp.Count)
		}
		kvs, resume, err := c.page(rest, v, int(limit), needsValues(r))
		if err != nil {
			return nil, err
		}
		resp.Kvs = append(resp.Kvs, kvs...)
		resp.Count += int64(len(kvs))
		rest.Start, more = resume, resume != nil
	}
	arrange(r, resp)
	return resp, nil
}

// arrange filters, sorts and shortens a response whose keys are in their order.
func arrange(r *pb.RangeRequest, resp *pb.RangeResponse) {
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
