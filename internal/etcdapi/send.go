package etcdapi

import (
	"context"
	"encoding/binary"
	"hash/maphash"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/internal/gateway"
)

// gRPC queues a message until its client reads it, also after the handler has returned, and has no limit for
// that. So the port encodes larger messages itself, and learns from their buffers when they were written.

const (
	// countedBytes is the size above which a message is counted. gRPC reports only the end of buffers above 1 KiB.
	countedBytes = 2 << 10
	// pooledBytes is the size up to which a buffer comes from gRPC's pool, which rounds larger ones up to 1 MiB.
	pooledBytes = 32 << 10
)

// codec is gRPC's codec for protobuf, which passes on messages that are encoded already.
type codec struct{ encoding.CodecV2 }

func (c codec) Marshal(v any) (mem.BufferSlice, error) {
	if encoded, ok := v.(mem.BufferSlice); ok {
		return encoded, nil
	}
	return c.CodecV2.Marshal(v)
}

type outboxKey struct{}

// outboxOf returns the outbox of a stream of responses, or a new one for a call with one response.
func outboxOf(ctx context.Context, g *gateway.Gateway) *gateway.Outbox {
	if out, ok := ctx.Value(outboxKey{}).(*gateway.Outbox); ok {
		return out
	}
	return g.NewOutbox(clientOf(ctx).place)
}

// countedStream is a stream of responses that count at the gateway until they are written.
type countedStream struct {
	grpc.ServerStream
	g   *gateway.Gateway
	ctx context.Context
}

// counted gives the stream of a handler an outbox.
func counted(g *gateway.Gateway, handler grpc.StreamHandler) grpc.StreamHandler {
	return func(server any, stream grpc.ServerStream) error {
		ctx := stream.Context()
		if isJSON(ctx) { // it has one
			return handler(server, stream)
		}
		uncompressed(ctx)
		ctx = context.WithValue(ctx, outboxKey{}, outboxOf(ctx, g))
		return handler(server, countedStream{stream, g, ctx})
	}
}

// uncompressed keeps gRPC from compressing a call's responses, because it would queue a copy.
func uncompressed(ctx context.Context) {
	_ = grpc.SetSendCompressor(ctx, encoding.Identity) // it fails only once the headers are sent
}

func (c countedStream) Context() context.Context { return c.ctx }

func (c countedStream) SendMsg(m any) error { return send(c.ctx, c.g, c.ServerStream, m) }

// send sends a message.
func send(ctx context.Context, g *gateway.Gateway, stream grpc.ServerStream, m any) error {
	message := m.(proto.Message)
	size := proto.Size(message)
	if size <= countedBytes || isJSON(ctx) {
		return stream.SendMsg(m)
	}
	uncompressed(ctx)
	out := outboxOf(ctx, g)
	if resp, ok := m.(*pb.WatchResponse); ok && size > gateway.PieceBytes {
		return sendShared(stream, out, resp, size)
	}
	raw := out.Hold("", int64(size), nil) // the message is garbage only afterwards
	d, buffer := &delivery{out: out, hold: out.Hold("", int64(size), nil)}, []byte(nil)
	if size <= pooledBytes {
		d.pooled = mem.DefaultBufferPool().Get(size)
		buffer = (*d.pooled)[:0]
	}
	data, err := proto.MarshalOptions{UseCachedSize: true}.MarshalAppend(buffer, message)
	if out.Release(raw); err != nil {
		out.Release(d.hold)
		return err
	}
	return stream.SendMsg(d.pieces(nil, data))
}

// sendShared sends many bytes of events. The streams that send the same events share one encoded copy, so
// those that stall take little room from the others.
func sendShared(stream grpc.ServerStream, out *gateway.Outbox, resp *pb.WatchResponse, size int) error {
	// Two encoded messages in a row decode as one with the fields of both.
	head, err := proto.Marshal(&pb.WatchResponse{Header: resp.Header, WatchId: resp.WatchId, Fragment: resp.Fragment})
	if err != nil {
		return err
	}
	hold := out.Hold(eventsKey(resp.Events), int64(size), func() any {
		data, _ := proto.Marshal(&pb.WatchResponse{Events: resp.Events}) // they have no text that could be invalid
		return data
	})
	d := &delivery{out: out, hold: hold}
	return stream.SendMsg(d.pieces(mem.BufferSlice{mem.SliceBuffer(head)}, hold.Value.([]byte)))
}

var valueSeed = maphash.MakeSeed()

// eventsKey is equal for equal events. Revisions alone would not do, because each keyspace has its own.
func eventsKey(events []*mvccpb.Event) string {
	key := []byte{'e'}
	for _, e := range events {
		for _, p := range [...]*mvccpb.KeyValue{e.Kv, e.PrevKv} {
			for _, n := range [...]int64{
				int64(e.Type), p.GetModRevision(), p.GetCreateRevision(), p.GetVersion(), p.GetLease(),
				int64(maphash.Bytes(valueSeed, p.GetValue())), int64(len(p.GetKey())),
			} {
				key = binary.AppendVarint(key, n)
			}
			key = append(key, p.GetKey()...)
		}
	}
	return string(key)
}

// delivery follows one message through gRPC's queue. It is the mem.BufferPool of the message's pieces.
type delivery struct {
	out    *gateway.Outbox
	hold   *gateway.Hold
	pooled *[]byte // the buffer, if it is from gRPC's pool
	left   atomic.Int64
}

// pieces appends data to a message in pieces, of which the last one takes the remainder.
func (d *delivery) pieces(message mem.BufferSlice, data []byte) mem.BufferSlice {
	for len(data) > 0 {
		piece := data
		if len(data) >= 2*gateway.PieceBytes {
			piece = data[:gateway.PieceBytes]
		}
		d.left.Add(1)
		message, data = append(message, mem.NewBuffer(&piece, d)), data[len(piece):]
	}
	return message
}

// Get is not called: gRPC only returns the pieces.
func (*delivery) Get(length int) *[]byte { return new(make([]byte, length)) }

// Put is called when a piece was written or dropped.
func (d *delivery) Put(*[]byte) {
	if d.out.Progress(); d.left.Add(-1) > 0 {
		return
	}
	if d.out.Release(d.hold); d.pooled != nil {
		mem.DefaultBufferPool().Put(d.pooled)
	}
}
