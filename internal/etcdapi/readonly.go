package etcdapi

import (
	"bytes"
	"cmp"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

// readsOnly reports whether all operations of a transaction are ranges. It then needs no log entry.
func readsOnly(r *pb.TxnRequest) bool {
	other := func(op *pb.RequestOp) bool { return op.GetRequestRange() == nil }
	return !slices.ContainsFunc(r.Success, other) && !slices.ContainsFunc(r.Failure, other)
}

// readTxn answers a transaction that only reads, from one view.
func (c *call) readTxn(r *pb.TxnRequest) (_ *pb.TxnResponse, err error) {
	all := slices.Concat(r.Success, r.Failure)
	v := &view{stale: len(all) > 0}
	for _, op := range all {
		one := op.GetRequestRange()
		v.stale, err = v.stale && one.Serializable, cmp.Or(err, c.MayRead(c.span(one.Key, one.RangeEnd)))
	}
	if err != nil {
		return nil, err
	}
	resp, ops := &pb.TxnResponse{Succeeded: true}, r.Success
	for _, m := range r.Compare {
		holds, err := c.compare(m, v)
		if err != nil {
			return nil, err
		}
		if !holds {
			resp.Succeeded, ops = false, r.Failure
		}
	}
	if v.current == 0 && (len(ops) == 0 || ops[0].GetRequestRange().Revision > 0) {
		if _, err := c.read(v, nil); err != nil {
			return nil, err
		}
	}
	for _, op := range ops {
		one, at := op.GetRequestRange(), v
		if one.Revision > 0 {
			if at = (&view{revision: one.Revision, stale: v.stale}); one.Revision > v.current {
				return nil, rpctypes.ErrGRPCFutureRev
			}
		}
		got, err := c.readRange(one, at, nil)
		if err != nil {
			return nil, err
		}
		got.Header = &pb.ResponseHeader{Revision: v.current}
		resp.Responses = append(resp.Responses, &pb.ResponseOp{Response: &pb.ResponseOp_ResponseRange{ResponseRange: got}})
	}
	resp.Header = c.s.header(v.current)
	return resp, nil
}

// compare reports whether a comparison holds for all keys of its range, as kvpb.GuardKind_GUARD_COMPARE would.
func (c *call) compare(m *pb.Compare, v *view) (bool, error) {
	got, err := c.readRange(&pb.RangeRequest{Key: m.Key, RangeEnd: m.RangeEnd}, v, nil)
	if err != nil || len(got.Kvs) == 0 {
		return m.Target != pb.Compare_VALUE && holds(m, &mvccpb.KeyValue{}), err
	}
	return !slices.ContainsFunc(got.Kvs, func(p *mvccpb.KeyValue) bool { return !holds(m, p) }), nil
}

func holds(m *pb.Compare, p *mvccpb.KeyValue) bool {
	var order int
	switch m.Target {
	case pb.Compare_VERSION:
		order = cmp.Compare(p.Version, m.GetVersion())
	case pb.Compare_CREATE:
		order = cmp.Compare(p.CreateRevision, m.GetCreateRevision())
	case pb.Compare_MOD:
		order = cmp.Compare(p.ModRevision, m.GetModRevision())
	case pb.Compare_LEASE:
		order = cmp.Compare(p.Lease, m.GetLease())
	default:
		order = bytes.Compare(p.Value, m.GetValue())
	}
	switch m.Result {
	case pb.Compare_EQUAL:
		return order == 0
	case pb.Compare_NOT_EQUAL:
		return order != 0
	case pb.Compare_LESS:
		return order < 0
	default:
		return order > 0
	}
}
