package etcdapi

import (
	"bytes"
	"cmp"
	"context"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// Put writes a key.
func (s *Server) Put(ctx context.Context, r *pb.PutRequest) (*pb.PutResponse, error) {
	txn, err := s.txn(ctx, kv.ClientPut, &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: r}}}})
	if err != nil {
		return nil, err
	}
	return &pb.PutResponse{Header: txn.Header, PrevKv: txn.Responses[0].GetResponsePut().PrevKv}, nil
}

// DeleteRange deletes a key or a range, at one revision.
func (s *Server) DeleteRange(ctx context.Context, r *pb.DeleteRangeRequest) (*pb.DeleteRangeResponse, error) {
	op := kv.ClientDeleteRange
	if len(r.RangeEnd) == 0 {
		op = kv.ClientDelete
	}
	txn, err := s.txn(ctx, op, &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: r}}}})
	if err != nil {
		return nil, err
	}
	resp := txn.Responses[0].GetResponseDeleteRange()
	resp.Header = txn.Header
	return resp, nil
}

// Txn applies a transaction.
func (s *Server) Txn(ctx context.Context, r *pb.TxnRequest) (*pb.TxnResponse, error) {
	return s.txn(ctx, kv.ClientTxn, r)
}

// Compact raises the compacted revision.
func (s *Server) Compact(ctx context.Context, r *pb.CompactionRequest) (*pb.CompactionResponse, error) {
	return serve(ctx, s, "", func(c *call) (*pb.CompactionResponse, error) {
		res, err := c.applyOne(&kvpb.Op{Kind: kvpb.OpKind_OP_COMPACT, Revision: r.Revision})
		if err == nil {
			s.shown.raise(&s.shown.compacted, r.Revision)
		}
		return &pb.CompactionResponse{Header: s.header(res.GetRevision())}, err
	})
}

// applyOne applies an operation on the keyspace as a whole.
func (c *call) applyOne(op *kvpb.Op) (*kvpb.TxnResult, error) {
	op.Key = c.prefix
	return c.apply(&kvpb.Txn{Then: []*kvpb.Op{op}})
}

// txn has the shard compare, write, and read what is small. It reads what else the response needs from the
// states before and after that.
func (s *Server) txn(ctx context.Context, op kv.ClientOp, r *pb.TxnRequest) (*pb.TxnResponse, error) {
	return serve(ctx, s, op, func(c *call) (*pb.TxnResponse, error) {
		left := kv.OpsMax
		if err := checkTxn(r, &left); err != nil {
			return nil, err
		}
		if readsOnly(r) {
			return retryWhileFull(c, func() (*pb.TxnResponse, error) { return c.readTxn(r) })
		}
		for _, branch := range [][]*pb.RequestOp{r.Success, r.Failure} {
			if _, err := c.footprintOf(branch); err != nil {
				return nil, err
			}
		}
		txn, err := c.translate(r)
		if err != nil {
			return nil, err
		}
		if len(txn.Then) == 0 {
			txn.Then = []*kvpb.Op{c.readable(0)}
		}
		if len(txn.Guards) > 0 && len(txn.Otherwise) == 0 {
			txn.Otherwise = []*kvpb.Op{c.readable(0)}
		}
		res, err := c.apply(txn)
		if err != nil {
			return nil, err
		}
		resp, err := retryWhileFull(c, func() (*pb.TxnResponse, error) {
			a := txnResponder{call: c, res: res, before: kv.Version(res.CommittedVersion), revision: res.Revision}
			if res.Revised {
				a.before--
				a.revision--
			}
			return a.txn(r, res.Succeeded, res.Ops)
		})
		if err != nil && res.Revised {
			return nil, kv.Errorf(kv.CodeOutcomeUnknown, kv.OutcomeUnknown, "read after a write: %w", err)
		} else if err != nil {
			return nil, err
		}
		resp.Header = s.header(res.Revision)
		return resp, nil
	})
}

var (
	targets = map[pb.Compare_CompareTarget]kvpb.CompareTarget{
		pb.Compare_VERSION: kvpb.CompareTarget_TARGET_WRITES, pb.Compare_CREATE: kvpb.CompareTarget_TARGET_CREATE_REVISION,
		pb.Compare_MOD: kvpb.CompareTarget_TARGET_REVISION, pb.Compare_VALUE: kvpb.CompareTarget_TARGET_VALUE,
		pb.Compare_LEASE: kvpb.CompareTarget_TARGET_LEASE,
	}
	relations = map[pb.Compare_CompareResult]kvpb.CompareRelation{
		pb.Compare_EQUAL: kvpb.CompareRelation_RELATION_EQUAL, pb.Compare_NOT_EQUAL: kvpb.CompareRelation_RELATION_NOT_EQUAL,
		pb.Compare_LESS: kvpb.CompareRelation_RELATION_LESS, pb.Compare_GREATER: kvpb.CompareRelation_RELATION_GREATER,
	}
)

// translate returns a transaction with one operation for each of etcd's.
func (c *call) translate(r *pb.TxnRequest) (txn *kvpb.Txn, err error) {
	txn = &kvpb.Txn{}
	for _, m := range r.GetCompare() {
		g := &kvpb.Guard{Kind: kvpb.GuardKind_GUARD_COMPARE, Key: c.key(m.Key), Target: targets[m.Target], Relation: relations[m.Result]}
		if len(m.RangeEnd) > 0 {
			g.EndKey = c.span(m.Key, m.RangeEnd).End
		}
		switch m.Target {
		case pb.Compare_VERSION:
			g.Bound = m.GetVersion()
		case pb.Compare_CREATE:
			g.Bound = m.GetCreateRevision()
		case pb.Compare_MOD:
			g.Bound = m.GetModRevision()
		case pb.Compare_LEASE:
			g.Bound = m.GetLease()
		default:
			g.Value = m.GetValue()
		}
		txn.Guards = append(txn.Guards, g)
	}
	if txn.Then, err = c.translateOps(r.GetSuccess()); err == nil {
		txn.Otherwise, err = c.translateOps(r.GetFailure())
	}
	return txn, err
}

func (c *call) readable(revision int64) *kvpb.Op {
	return &kvpb.Op{Kind: kvpb.OpKind_OP_READABLE, Key: c.prefix, Revision: max(0, revision)}
}

// translateOps also checks that the caller may read the ranges, since they may be read after the write.
func (c *call) translateOps(ops []*pb.RequestOp) (out []*kvpb.Op, err error) {
	reads := c.s.opts.Gateway.Level() >= kv.Level4
	for _, op := range ops {
		var o *kvpb.Op
		switch r := op.Request.(type) {
		case *pb.RequestOp_RequestRange:
			keys := c.span(r.RequestRange.Key, r.RequestRange.RangeEnd)
			o, err = c.readable(r.RequestRange.Revision), c.MayRead(keys)
			if reads && o.Revision == 0 && !empty(keys) && len(keys.Start) <= kv.KeyBytesMax {
				if o.Key, o.Read = keys.Start, true; len(r.RequestRange.RangeEnd) > 0 {
					o.EndKey = keys.End
				}
			}
		case *pb.RequestOp_RequestPut:
			p := r.RequestPut
			o = &kvpb.Op{Kind: kvpb.OpKind_OP_PUT, Key: c.key(p.Key), Value: p.Value, Lease: p.Lease, KeepValue: p.IgnoreValue, KeepLease: p.IgnoreLease}
			o.Read = reads && p.PrevKv
		case *pb.RequestOp_RequestDeleteRange:
			switch keys := c.span(r.RequestDeleteRange.Key, r.RequestDeleteRange.RangeEnd); {
			case len(r.RequestDeleteRange.RangeEnd) == 0:
				o = &kvpb.Op{Kind: kvpb.OpKind_OP_DELETE, Key: keys.Start}
			case empty(keys):
				o = c.readable(0)
			default:
				o = &kvpb.Op{Kind: kvpb.OpKind_OP_DELETE_RANGE, Key: keys.Start, EndKey: keys.End}
			}
			o.Read = reads && r.RequestDeleteRange.PrevKv && o.Kind != kvpb.OpKind_OP_READABLE
		case *pb.RequestOp_RequestTxn:
			o = &kvpb.Op{Kind: kvpb.OpKind_OP_TXN, Key: c.prefix}
			o.Txn, err = c.translate(r.RequestTxn)
		}
		if err != nil {
			return nil, err
		}
		out = append(out, o)
	}
	return out, nil
}

// txnResponder builds the response to a transaction that was applied, operation by operation.
type txnResponder struct {
	*call
	res      *kvpb.TxnResult
	before   kv.Version // of the state before the transaction
	done     footprint  // of the operations so far
	revision int64      // after them
}

func (a *txnResponder) txn(r *pb.TxnRequest, succeeded bool, results []*kvpb.OpResult) (*pb.TxnResponse, error) {
	resp, ops := &pb.TxnResponse{Header: &pb.ResponseHeader{}, Succeeded: succeeded}, r.GetSuccess()
	if !succeeded {
		ops = r.GetFailure()
	}
	if len(results) < len(ops) {
		return nil, kv.Errorf(kv.CodeInternal, kv.OutcomeUnknown, "%d operations have %d results", len(ops), len(results))
	}
	for i, op := range ops {
		one, err := a.op(op, results[i])
		if err != nil {
			return nil, err
		}
		resp.Responses = append(resp.Responses, one)
	}
	return resp, nil
}

func (a *txnResponder) op(op *pb.RequestOp, res *kvpb.OpResult) (_ *pb.ResponseOp, err error) {
	switch r := op.Request.(type) {
	case *pb.RequestOp_RequestRange:
		resp, err := a.readAfter(r.RequestRange, res)
		if err != nil {
			return nil, err
		}
		resp.Header = &pb.ResponseHeader{Revision: a.revision}
		return &pb.ResponseOp{Response: &pb.ResponseOp_ResponseRange{ResponseRange: resp}}, nil
	case *pb.RequestOp_RequestPut:
		resp := &pb.PutResponse{Header: &pb.ResponseHeader{Revision: a.res.Revision}}
		if r.RequestPut.PrevKv {
			var kvs []*mvccpb.KeyValue
			if kvs, err = a.replaced(r.RequestPut.Key, nil, res); len(kvs) > 0 {
				resp.PrevKv = kvs[0]
			}
		}
		a.done.puts, a.revision = append(a.done.puts, a.key(r.RequestPut.Key)), a.res.Revision
		return &pb.ResponseOp{Response: &pb.ResponseOp_ResponsePut{ResponsePut: resp}}, err
	case *pb.RequestOp_RequestDeleteRange:
		d, resp := r.RequestDeleteRange, &pb.DeleteRangeResponse{Deleted: int64(res.Deleted)}
		if res.Found && len(d.RangeEnd) == 0 {
			resp.Deleted = 1
		}
		if resp.Deleted > 0 {
			if d.PrevKv {
				resp.PrevKvs, err = a.replaced(d.Key, d.RangeEnd, res)
			}
			a.done.deletes, a.revision = append(a.done.deletes, a.span(d.Key, d.RangeEnd)), a.res.Revision
		}
		resp.Header = &pb.ResponseHeader{Revision: a.revision}
		return &pb.ResponseOp{Response: &pb.ResponseOp_ResponseDeleteRange{ResponseDeleteRange: resp}}, err
	default:
		resp, err := a.txn(op.GetRequestTxn(), res.Succeeded, res.Ops)
		return &pb.ResponseOp{Response: &pb.ResponseOp_ResponseTxn{ResponseTxn: resp}}, err
	}
}

// replaced returns the keys of a range as an operation has found them.
func (a *txnResponder) replaced(key, end []byte, res *kvpb.OpResult) ([]*mvccpb.KeyValue, error) {
	if res.Read != nil {
		return a.keyValues(res.Read.Items), nil
	}
	return a.all(key, end, a.before, false)
}

// all returns those keys of a range at a version that the operations so far have written, or the others.
func (a *txnResponder) all(key, end []byte, at kv.Version, written bool) ([]*mvccpb.KeyValue, error) {
	resp, err := a.readRange(&pb.RangeRequest{Key: key, RangeEnd: end}, &view{version: at}, nil)
	return slices.DeleteFunc(resp.GetKvs(), func(p *mvccpb.KeyValue) bool { return a.done.covers(a.key(p.Key)) != written }), err
}

// readAfter returns a range as it was after the operations so far. No later operation changes what they wrote.
func (a *txnResponder) readAfter(r *pb.RangeRequest, res *kvpb.OpResult) (*pb.RangeResponse, error) {
	if res.Read != nil {
		return responseOf(r, a.keyValues(res.Read.Items)), nil
	}
	if r.Revision > 0 {
		return a.readRange(r, &view{revision: r.Revision}, nil)
	}
	if len(a.done.puts)+len(a.done.deletes) == 0 {
		return a.readRange(r, &view{version: a.before}, nil)
	}
	kept, keptErr := a.all(r.Key, r.RangeEnd, a.before, false)
	written, err := a.all(r.Key, r.RangeEnd, kv.Version(a.res.CommittedVersion), true)
	kvs := append(kept, written...)
	slices.SortFunc(kvs, func(a, b *mvccpb.KeyValue) int { return bytes.Compare(a.Key, b.Key) })
	return responseOf(r, kvs), cmp.Or(keptErr, err)
}

// responseOf returns the response to r without its header, given all keys of its range in their order.
func responseOf(r *pb.RangeRequest, kvs []*mvccpb.KeyValue) *pb.RangeResponse {
	resp := &pb.RangeResponse{Count: int64(len(kvs))}
	if !r.CountOnly {
		resp.Kvs = kvs
		filterAndSort(r, resp)
	}
	return resp
}
