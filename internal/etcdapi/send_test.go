package etcdapi

import (
	"bytes"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/quorate-db/quorate/internal/gateway"
	"github.com/quorate-db/quorate/internal/task"
)

// stalledConn returns a connection that takes 64 KiB of each stream, until its caller reads.
func (r *rig) stalledConn() *grpc.ClientConn {
	conn, err := grpc.NewClient(r.address, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithStaticStreamWindowSize(64<<10), grpc.WithDefaultCallOptions(grpc.UseCompressor("gzip")))
	must(r.t, err)
	r.t.Cleanup(func() { _ = conn.Close() })
	return conn
}

func (r *rig) putLarge(key string) []byte {
	value := bytes.Repeat([]byte(key), 1<<20)
	_, err := r.kv.Put(r.ctx, &pb.PutRequest{Key: []byte(key), Value: value})
	must(r.t, err)
	return value
}

// awaitHeld waits until the responses that the port holds have between least and most MiB.
func (r *rig) awaitHeld(least, most int64) {
	r.t.Helper()
	for {
		held := r.server.opts.Gateway.Figures().RangeBytes
		if least<<20 <= held && held <= most<<20 {
			return
		}
		if !task.Pause(r.ctx, time.Millisecond) {
			r.t.Fatalf("%d bytes are held, want %d to %d MiB", held, least, most)
		}
	}
}

// A response counts until gRPC has written it, which is long after its handler has returned.
func TestUnreadResponsesCountAndGiveWay(t *testing.T) {
	r := newRig(t, gateway.Options{Limits: gateway.Limits{RangeBytes: 5 << 20}})
	value := r.putLarge("a")
	stall := func(conn *grpc.ClientConn, calls int64) {
		for i := range calls {
			stream, err := conn.NewStream(r.ctx, &grpc.StreamDesc{ServerStreams: true}, pb.KV_Range_FullMethodName)
			must(t, err)
			must(t, stream.SendMsg(&pb.RangeRequest{Key: []byte("a")}))
			_, err = stream.Header()
			must(t, err)
			r.awaitHeld(i+1, 8)
		}
	}
	leaving := r.stalledConn()
	stall(leaving, 2)
	must(t, leaving.Close())
	r.awaitHeld(0, 0)

	stall(r.stalledConn(), 4) // and a fifth does not fit
	got, err := r.kv.Range(r.ctx, &pb.RangeRequest{Key: []byte("a"), RangeEnd: []byte("b")})
	if err != nil || !bytes.Equal(got.Kvs[0].Value, value) {
		t.Fatalf("the healthy client got %v", err)
	}
	r.awaitHeld(0, 0)
}

func TestStalledWatchStreamsShareTheirEvents(t *testing.T) {
	r := newRig(t, gateway.Options{})
	open := func(conn *grpc.ClientConn, id int64) pb.Watch_WatchClient {
		stream, err := pb.NewWatchClient(conn).Watch(r.ctx)
		must(t, err)
		create := &pb.WatchCreateRequest{Key: []byte("a"), WatchId: id}
		must(t, stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}))
		_, err = stream.Recv()
		must(t, err)
		return stream
	}
	conn := r.stalledConn()
	var streams []pb.Watch_WatchClient
	for id := range int64(50) {
		streams = append(streams, open(conn, id+1))
	}
	value := r.putLarge("a")
	for i, stream := range streams {
		r.awaitHeld(1, 2)
		got, err := stream.Recv()
		if err != nil || got.WatchId != int64(i+1) || got.Header.Revision != 2 || !bytes.Equal(got.Events[0].Kv.Value, value) {
			t.Fatalf("stream %d got watch %d, %v", i, got.GetWatchId(), err)
		}
	}
	r.awaitHeld(0, 0)
}
