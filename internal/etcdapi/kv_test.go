package etcdapi

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/internal/gateway"
	"github.com/quorate-db/quorate/kv"
)

func keysOf(kvs []*mvccpb.KeyValue) (keys string) {
	for _, p := range kvs {
		keys += string(p.Key)
	}
	return keys
}

func TestRanges(t *testing.T) {
	t.Parallel()
	r := newRig(t, gateway.Options{})
	for _, key := range "cadbe" {
		r.put(string(key), strings.Repeat("v", 1<<20)) // so that a range takes several pages
	}
	for _, c := range []struct {
		req  *pb.RangeRequest
		want string
	}{
		{&pb.RangeRequest{}, "abcde 5 false"},
		{&pb.RangeRequest{Limit: 3}, "abc 5 true"},
		{&pb.RangeRequest{Limit: 5}, "abcde 5 false"},
		{&pb.RangeRequest{Limit: 2, Revision: 4}, "ac 3 true"},
		{&pb.RangeRequest{CountOnly: true}, " 5 false"},
		{&pb.RangeRequest{Limit: 4, SortTarget: pb.RangeRequest_CREATE}, "cadb 5 true"},
		{&pb.RangeRequest{Limit: 3, SortOrder: pb.RangeRequest_DESCEND}, "edc 5 true"},
		{&pb.RangeRequest{Limit: 1, MinModRevision: 5}, "b 5 true"},
	} {
		c.req.Key, c.req.RangeEnd = []byte("a"), []byte{0}
		whole, err := r.kv.Range(r.ctx, c.req, grpc.MaxCallRecvMsgSize(8<<20), grpc.UseCompressor("gzip"))
		must(t, err)
		if got := fmt.Sprint(keysOf(whole.Kvs), " ", whole.Count, " ", whole.More); got != c.want {
			t.Errorf("%v: got %q, want %q", c.req, got, c.want)
		}
		if c.req.SortOrder != 0 || filtered(c.req) {
			continue // as in etcd, a stream refuses these
		}
		stream, err := r.kv.RangeStream(r.ctx, c.req)
		must(t, err)
		joined := &pb.RangeResponse{}
		for part, err := stream.Recv(); !errors.Is(err, io.EOF); part, err = stream.Recv() {
			must(t, err)
			proto.Merge(joined, part.RangeResponse)
		}
		if !proto.Equal(joined, whole) {
			t.Errorf("%v: the stream has the keys %q of %d", c.req, keysOf(joined.Kvs), joined.Count)
		}
	}
}

func TestSerializableReadsSeeWhatThePortHasShown(t *testing.T) {
	t.Parallel()
	r := newRig(t, gateway.Options{})
	for i := range 20 {
		revision := r.put("k", fmt.Sprint(i))
		got, err := r.kv.Range(r.ctx, &pb.RangeRequest{Key: []byte("k"), Serializable: true})
		if must(t, err); got.Header.Revision != revision {
			t.Fatalf("after a put at revision %d: %v", revision, got)
		}
		must(t, second(r.kv.Compact(r.ctx, &pb.CompactionRequest{Revision: revision})))
		if _, err := r.kv.Range(r.ctx, &pb.RangeRequest{Key: []byte("k"), Serializable: true, Revision: revision - 1}); !errors.Is(err, rpctypes.ErrGRPCCompacted) {
			t.Fatalf("after a compaction: %v", err)
		}
	}
}

// The shard's reads, and those from the history below level 4, give the same responses.
func TestTransactionsReadWhatIsSmall(t *testing.T) {
	t.Parallel()
	all := &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: []byte("a"), RangeEnd: []byte("z"), Limit: 2}}}
	txn := &pb.TxnRequest{Success: []*pb.RequestOp{
		all, {Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte("a"), PrevKv: true}}}, rangeOf([]byte("a")),
		{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: []byte("b"), RangeEnd: []byte("d"), PrevKv: true}}}, all,
	}}
	for _, value := range []string{"small", strings.Repeat("large", 20_000)} {
		var responses []*pb.TxnResponse
		for _, level := range []kv.Level{kv.Level3, kv.Level4} {
			r := newRig(t, gateway.Options{Level: func() kv.Level { return level }})
			for _, key := range "abcd" {
				r.put(string(key), value)
			}
			resp, err := r.kv.Txn(r.ctx, txn)
			must(t, err)
			if later := r.pasts.Load() > 0; later != (level == kv.Level3 || value != "small") {
				t.Errorf("level %d, values of %d bytes: %d reads after the write", level, len(value), r.pasts.Load())
			}
			responses = append(responses, resp)
		}
		if got := keysOf(responses[1].Responses[4].GetResponseRange().Kvs); got != "ad" || !proto.Equal(responses[0], responses[1]) {
			t.Errorf("values of %d bytes: the levels differ, or the last range has %q", len(value), got)
		}
	}
}

func TestTransactionsThatOnlyReadCompareAsTheShardDoes(t *testing.T) {
	t.Parallel()
	r := newRig(t, gateway.Options{})
	r.grant(2)
	r.put("a", "1")
	r.put("a", "2")
	must(t, second(r.kv.Put(r.ctx, &pb.PutRequest{Key: []byte("b"), Value: []byte("3"), Lease: 2})))
	nested := []*pb.RequestOp{{Request: &pb.RequestOp_RequestTxn{RequestTxn: &pb.TxnRequest{}}}} // takes it through the log
	for _, m := range []*pb.Compare{
		{Target: pb.Compare_VERSION, TargetUnion: &pb.Compare_Version{Version: 2}},
		{Target: pb.Compare_CREATE, TargetUnion: &pb.Compare_CreateRevision{}},
		{Target: pb.Compare_MOD, TargetUnion: &pb.Compare_ModRevision{ModRevision: 3}},
		{Target: pb.Compare_LEASE, TargetUnion: &pb.Compare_Lease{Lease: 2}},
		{Target: pb.Compare_VALUE, TargetUnion: &pb.Compare_Value{Value: []byte("2")}},
	} {
		for _, keys := range []string{"a", "b", "c", "az", "xz"} {
			for m.Result = 0; m.Result < 4; m.Result++ {
				m.Key, m.RangeEnd = []byte(keys[:1]), []byte(keys[1:])
				before := r.commands.Load()
				got, err := r.kv.Txn(r.ctx, &pb.TxnRequest{Compare: []*pb.Compare{m}})
				must(t, err)
				want, err := r.kv.Txn(r.ctx, &pb.TxnRequest{Compare: []*pb.Compare{m}, Success: nested})
				if must(t, err); got.Succeeded != want.Succeeded || r.commands.Load() != before+1 {
					t.Errorf("%v: got %t, want %t, with %d commands", m, got.Succeeded, want.Succeeded, r.commands.Load()-before)
				}
			}
		}
	}
}

func TestRequestsWaitInsteadOfBeingRefused(t *testing.T) {
	t.Parallel()
	const puts, turns = 200, 4
	r := newRig(t, gateway.Options{Limits: gateway.Limits{DataPerClient: 2 * turns, WatchesPerClient: 1}})
	r.grant(1)
	r.hold.Lock()
	release := sync.OnceFunc(r.hold.Unlock)
	var all sync.WaitGroup
	defer all.Wait()
	defer release()
	for i := range puts {
		all.Go(func() {
			if _, err := r.kv.Put(r.ctx, &pb.PutRequest{Key: fmt.Append(nil, i)}); err != nil {
				t.Error(err)
			}
		})
	}
	r.await("all but a few wait", func() bool { return r.server.opts.Gateway.Figures().Queued == puts-turns })
	for range 3 {
		r.watches(r.ctx).create(&pb.WatchCreateRequest{Key: []byte("quiet")})
	}
	must(t, second(pb.NewMaintenanceClient(r.conn).Status(r.ctx, &pb.StatusRequest{})))
}
