package etcd

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// dice makes requests about a few keys and leases.
type dice struct {
	*rand.Rand
	revision int64
}

func (d *dice) oneIn(n int) bool { return d.IntN(n) == 0 }
func (d *dice) key() []byte      { return []byte{byte('a' + d.IntN(8))} }
func (d *dice) value() []byte    { return []byte("xyz")[:d.IntN(4)] }
func (d *dice) recent() int64    { return max(1, d.revision+1-d.Int64N(12)) }

func (d *dice) sometimes(n int64) int64 {
	if d.oneIn(5) {
		return n
	}
	return 0
}

func (d *dice) end() []byte {
	if d.oneIn(2) {
		return nil
	}
	return d.key()
}

func (d *dice) get() *pb.RangeRequest {
	r := &pb.RangeRequest{
		Key: d.key(), RangeEnd: d.end(), Limit: d.Int64N(4), Revision: d.sometimes(d.recent()), KeysOnly: d.oneIn(5), CountOnly: d.oneIn(8),
		MinModRevision: d.sometimes(d.recent()), MaxCreateRevision: d.sometimes(d.recent()),
	}
	if d.oneIn(3) {
		r.RangeEnd = []byte{0}
	}
	if d.oneIn(3) {
		r.SortTarget, r.SortOrder = pb.RangeRequest_SortTarget(d.IntN(5)), pb.RangeRequest_SortOrder(1+d.IntN(2))
	}
	return r
}

func (d *dice) put() *pb.PutRequest {
	r := &pb.PutRequest{Key: d.key(), Value: d.value(), Lease: d.sometimes(1 + d.Int64N(3)), PrevKv: d.oneIn(2), IgnoreLease: d.oneIn(10)}
	r.IgnoreValue = len(r.Value) == 0 && d.oneIn(3)
	return r
}

func (d *dice) del() *pb.DeleteRangeRequest {
	return &pb.DeleteRangeRequest{Key: d.key(), RangeEnd: d.end(), PrevKv: d.oneIn(2)}
}

func (d *dice) txn(depth int) *pb.TxnRequest {
	t := &pb.TxnRequest{Success: d.ops(depth), Failure: d.ops(depth)}
	for range d.IntN(3) {
		c := []*pb.Compare{
			{Target: pb.Compare_VERSION, TargetUnion: &pb.Compare_Version{Version: d.Int64N(3)}},
			{Target: pb.Compare_CREATE, TargetUnion: &pb.Compare_CreateRevision{CreateRevision: d.sometimes(d.recent())}},
			{Target: pb.Compare_MOD, TargetUnion: &pb.Compare_ModRevision{ModRevision: d.recent()}},
			{Target: pb.Compare_VALUE, TargetUnion: &pb.Compare_Value{Value: d.value()}},
			{Target: pb.Compare_LEASE, TargetUnion: &pb.Compare_Lease{Lease: d.Int64N(3)}},
		}[d.IntN(5)]
		c.Key, c.RangeEnd, c.Result = d.key(), d.end(), pb.Compare_CompareResult(d.IntN(4))
		t.Compare = append(t.Compare, c)
	}
	return t
}

// ops returns a branch. Only the outermost one deletes, because etcd overlooks some puts of deleted keys.
func (d *dice) ops(depth int) (ops []*pb.RequestOp) {
	for range d.IntN(4) {
		op := &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: d.get()}}
		switch n := d.IntN(7); {
		case n < 2:
			op.Request = &pb.RequestOp_RequestPut{RequestPut: d.put()}
		case n == 2 && depth == 0:
			r := d.del()
			if r.RangeEnd != nil && r.RangeEnd[0] <= r.Key[0] {
				r.RangeEnd = nil
			}
			op.Request = &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: r}
		case n == 3 && depth < 2:
			op.Request = &pb.RequestOp_RequestTxn{RequestTxn: d.txn(depth + 1)}
		}
		ops = append(ops, op)
	}
	return ops
}

func (d *dice) request() proto.Message {
	switch n := d.IntN(40); {
	case n < 10:
		return d.put()
	case n < 17:
		return d.get()
	case n < 19:
		return d.del()
	case n < 21:
		return &pb.LeaseGrantRequest{ID: 1 + d.Int64N(3), TTL: 3600}
	case n < 22:
		return &pb.LeaseRevokeRequest{ID: 1 + d.Int64N(3)}
	case n < 23 && d.revision > 200:
		return &pb.CompactionRequest{Revision: d.recent()}
	}
	return d.txn(0)
}

func send(ctx context.Context, c *clientv3.Client, req proto.Message) (proto.Message, error) {
	keys, leases := pb.NewKVClient(c.ActiveConnection()), pb.NewLeaseClient(c.ActiveConnection())
	switch r := req.(type) {
	case *pb.PutRequest:
		return keys.Put(ctx, r)
	case *pb.RangeRequest:
		return keys.Range(ctx, r)
	case *pb.DeleteRangeRequest:
		return keys.DeleteRange(ctx, r)
	case *pb.CompactionRequest:
		return keys.Compact(ctx, r)
	case *pb.LeaseGrantRequest:
		return leases.LeaseGrant(ctx, r)
	case *pb.LeaseRevokeRequest:
		return leases.LeaseRevoke(ctx, r)
	default:
		return keys.Txn(ctx, req.(*pb.TxnRequest))
	}
}

// anonymize leaves only the revision in headers.
func anonymize(m protoreflect.Message) {
	if h, ok := m.Interface().(*pb.ResponseHeader); ok && h != nil {
		h.ClusterId, h.MemberId, h.RaftTerm = 0, 0, 0
	}
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		switch {
		case f.Message() == nil:
		case f.IsList():
			for i := range v.List().Len() {
				anonymize(v.List().Get(i).Message())
			}
		default:
			anonymize(v.Message())
		}
		return true
	})
}

// eventsThrough returns a watch's events up to a revision that has one.
func eventsThrough(t *testing.T, w clientv3.WatchChan, revision int64) (events []*mvccpb.Event) {
	for resp := range w {
		must(t, resp.Err())
		for _, e := range resp.Events {
			events = append(events, (*mvccpb.Event)(e))
		}
		if n := len(events); n > 0 && events[n-1].Kv.ModRevision >= revision {
			return events
		}
	}
	t.Fatalf("the watch ended before revision %d", revision)
	return nil
}

func TestRandomRequestsAsEtcd(t *testing.T) {
	ours, theirs := connect(t, startQuorate(t, 1).etcd...), connect(t, startEtcd(t))
	ctx, d := t.Context(), &dice{Rand: rand.New(rand.NewPCG(1, 2)), revision: 1}
	watch := func(c *clientv3.Client) clientv3.WatchChan {
		return c.Watch(ctx, "", clientv3.WithPrefix(), clientv3.WithRev(2), clientv3.WithPrevKV())
	}
	ourWatch, theirWatch := watch(ours), watch(theirs)
	for i := range 3000 {
		req := d.request()
		got, gotErr := send(ctx, ours, req)
		want, wantErr := send(ctx, theirs, req)
		anonymize(got.ProtoReflect())
		anonymize(want.ProtoReflect())
		if fmt.Sprint(gotErr) != fmt.Sprint(wantErr) || !proto.Equal(got, want) {
			t.Fatalf("request %d at revision %d: %T %v\nQuorate: %v %v\netcd:    %v %v", i, d.revision, req, req, got, gotErr, want, wantErr)
		}
		now := want.(interface{ GetHeader() *pb.ResponseHeader }).GetHeader().GetRevision()
		if now > d.revision {
			d.revision = now
			got, want := &pb.WatchResponse{Events: eventsThrough(t, ourWatch, now)}, &pb.WatchResponse{Events: eventsThrough(t, theirWatch, now)}
			// Within a revision, Quorate orders events by key.
			slices.SortFunc(want.Events, func(a, b *mvccpb.Event) int { return bytes.Compare(a.Kv.Key, b.Kv.Key) })
			if !proto.Equal(got, want) {
				t.Fatalf("events of request %d: %v\nQuorate: %v\netcd:    %v", i, req, got, want)
			}
		}
	}
}
