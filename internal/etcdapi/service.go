package etcdapi

import (
	"cmp"
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/internal/admission"
	"github.com/quorate-db/quorate/internal/gateway"
	"github.com/quorate-db/quorate/kv"
)

// queueing is how the unary methods of a service wait for their turn at the gateway.
type queueing int

const (
	unqueued      queueing = iota // probes and tools must get through a flood
	queued                        // they have the turn until they respond
	queuedToBegin                 // they may take any time, so only until the request is read
)

// services returns the services of the port. Every method is described as a stream, because gRPC reads the
// request of a unary one before it calls the handler. This way a request that waits for its turn stays with
// its client, held back by flow control.
func (s *Server) services() (all []*grpc.ServiceDesc) {
	for desc, q := range map[*grpc.ServiceDesc]queueing{
		&pb.KV_ServiceDesc: queued, &pb.Lease_ServiceDesc: queued, &pb.Watch_ServiceDesc: unqueued,
		&pb.Cluster_ServiceDesc: unqueued, &pb.Maintenance_ServiceDesc: unqueued, &pb.Auth_ServiceDesc: unqueued,
		s.lockService(): queuedToBegin, s.electionService(): queuedToBegin,
	} {
		out := &grpc.ServiceDesc{ServiceName: desc.ServiceName, HandlerType: cmp.Or[any](desc.HandlerType, (*any)(nil))}
		for _, m := range desc.Methods {
			out.Streams = append(out.Streams, grpc.StreamDesc{StreamName: m.MethodName, Handler: s.unaryHandler(m.Handler, q)})
		}
		for _, stream := range desc.Streams {
			stream.Handler = counted(s.opts.Gateway, stream.Handler)
			out.Streams = append(out.Streams, stream)
		}
		for i := range out.Streams {
			out.Streams[i].Handler = s.metrics.measured(desc.ServiceName, out.Streams[i])
		}
		all = append(all, out)
	}
	return all
}

func (s *Server) unaryHandler(method grpc.MethodHandler, q queueing) grpc.StreamHandler {
	return func(_ any, stream grpc.ServerStream) error {
		resp, err := s.inTurn(stream, method, q)
		if err != nil {
			return err
		}
		return send(stream.Context(), s.opts.Gateway, stream, resp)
	}
}

// turnKey is the context key of a request's *gateway.Turn.
type turnKey struct{}

func (s *Server) inTurn(stream grpc.ServerStream, method grpc.MethodHandler, q queueing) (resp any, err error) {
	ctx := stream.Context()
	if q == unqueued {
		return method(s, ctx, stream.RecvMsg, nil)
	}
	client, arrived := clientOf(ctx), time.Now()
	caller := gateway.Caller{Place: client.place, Keyspace: s.opts.Keyspace}
	if !s.opts.Gateway.Open() {
		caller.Token = tokenOf(ctx)
	}
	turn, err := s.opts.Gateway.AwaitTurn(ctx, caller)
	if err != nil {
		return nil, etcdError(err)
	}
	defer func() { turn.End(err == nil) }()
	ctx = withQueued(ctx, time.Since(arrived))
	if q == queued {
		ctx = context.WithValue(ctx, turnKey{}, &turn)
	}
	return method(s, ctx, func(request any) error {
		if q == queuedToBegin {
			defer turn.End(false)
		}
		// gRPC has no other way to end a read, and a client that stalls would keep its turn.
		stalled := time.AfterFunc(kv.RequestTimeoutMax, client.disconnect)
		err := stream.RecvMsg(request)
		if stalled.Stop(); err != nil {
			return err
		}
		if err := s.opts.Gateway.Reweigh(ctx, &turn, caller, costOf(request)); err != nil {
			return etcdError(err)
		}
		return nil
	}, nil)
}

// costOf returns the cost of a request in the admission queue.
func costOf(request any) int {
	switch r := request.(type) {
	case *pb.PutRequest:
		return admission.Cost(1, int64(len(r.Value)))
	case *pb.TxnRequest:
		return admission.Cost(len(r.Success), int64(proto.Size(r)))
	case *pb.RangeRequest:
		if len(r.RangeEnd) > 0 {
			return admission.CostScan
		}
	}
	return 1
}

// unary describes a method for which there is no generated code.
func unary[Request, Response any](name string, method func(context.Context, *Request) (Response, error)) grpc.MethodDesc {
	return grpc.MethodDesc{MethodName: name, Handler: func(_ any, ctx context.Context, read func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
		request := new(Request)
		if err := read(request); err != nil {
			return nil, err
		}
		return method(ctx, request)
	}}
}
