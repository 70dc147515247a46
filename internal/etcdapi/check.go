package etcdapi

import (
	"bytes"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quorate-db/quorate/kv"
)

func checkRange(r *pb.RangeRequest) error {
	switch {
	case len(r.GetKey()) == 0:
		return rpctypes.ErrGRPCEmptyKey
	case pb.RangeRequest_SortOrder_name[int32(r.SortOrder)] == "", pb.RangeRequest_SortTarget_name[int32(r.SortTarget)] == "":
		return rpctypes.ErrGRPCInvalidSortOption
	}
	return nil
}

// checkTxn checks each part of a transaction by itself. left is how many more parts it may have.
func checkTxn(t *pb.TxnRequest, left *int) error {
	if *left -= len(t.GetCompare()) + len(t.GetSuccess()) + len(t.GetFailure()); *left < 0 {
		return rpctypes.ErrGRPCTooManyOps
	}
	for _, c := range t.GetCompare() {
		if len(c.GetKey()) == 0 {
			return rpctypes.ErrGRPCEmptyKey
		}
		if targets[c.Target] == 0 || relations[c.Result] == 0 {
			return status.Error(codes.InvalidArgument, "quorate: a comparison has an unknown target or result")
		}
	}
	for _, op := range slices.Concat(t.GetSuccess(), t.GetFailure()) {
		if err := checkOp(op, left); err != nil {
			return err
		}
	}
	return nil
}

func checkOp(op *pb.RequestOp, left *int) error {
	switch r := op.GetRequest().(type) {
	case *pb.RequestOp_RequestRange:
		return checkRange(r.RequestRange)
	case *pb.RequestOp_RequestTxn:
		return checkTxn(r.RequestTxn, left)
	case *pb.RequestOp_RequestDeleteRange:
		if len(r.RequestDeleteRange.GetKey()) == 0 {
			return rpctypes.ErrGRPCEmptyKey
		}
	case *pb.RequestOp_RequestPut:
		switch p := r.RequestPut; {
		case len(p.GetKey()) == 0:
			return rpctypes.ErrGRPCEmptyKey
		case p.IgnoreValue && len(p.Value) > 0:
			return rpctypes.ErrGRPCValueProvided
		case p.IgnoreLease && p.Lease != 0:
			return rpctypes.ErrGRPCLeaseProvided
		}
	default:
		return rpctypes.ErrGRPCKeyNotFound // as etcd
	}
	return nil
}

// footprint is what operations may put and delete.
type footprint struct {
	puts    [][]byte
	deletes []kv.Span
}

func (f *footprint) add(other footprint) {
	f.puts, f.deletes = append(f.puts, other.puts...), append(f.deletes, other.deletes...)
}

func (f *footprint) covers(key []byte) bool {
	return slices.ContainsFunc(f.puts, func(k []byte) bool { return bytes.Equal(k, key) }) ||
		slices.ContainsFunc(f.deletes, func(s kv.Span) bool { return s.Contains(key) })
}

// footprintOf returns the footprint of a branch. It fails if one run can put a key twice, or both put
// and delete it.
func (c *call) footprintOf(ops []*pb.RequestOp) (all footprint, err error) {
	for _, op := range ops {
		var one footprint
		switch r := op.Request.(type) {
		case *pb.RequestOp_RequestPut:
			one.puts = [][]byte{c.key(r.RequestPut.Key)}
		case *pb.RequestOp_RequestDeleteRange:
			one.deletes = []kv.Span{c.span(r.RequestDeleteRange.Key, r.RequestDeleteRange.RangeEnd)}
		case *pb.RequestOp_RequestTxn:
			for _, branch := range [][]*pb.RequestOp{r.RequestTxn.GetSuccess(), r.RequestTxn.GetFailure()} {
				f, err := c.footprintOf(branch)
				if err != nil {
					return all, err
				}
				one.add(f)
			}
		}
		if slices.ContainsFunc(one.puts, all.covers) || slices.ContainsFunc(all.puts, one.covers) {
			return all, rpctypes.ErrGRPCDuplicateKey
		}
		all.add(one)
	}
	return all, nil
}
