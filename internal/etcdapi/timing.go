package etcdapi

import (
	"context"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/quorate-db/quorate/internal/gateway"
	"github.com/quorate-db/quorate/internal/timing"
)

// The fields of the metadata, named like the headers of Quorate's HTTP API.
const (
	fieldExplain   = "quorate-explain"
	fieldRequestID = "quorate-request-id"
	fieldTiming    = "server-timing"
)

// queuedMin is the shortest wait for a turn that is passed on. That costs two allocations.
const queuedMin = 100 * time.Microsecond

type queuedKey struct{}

// withQueued notes how long a request has waited for its turn.
func withQueued(ctx context.Context, waited time.Duration) context.Context {
	if waited < queuedMin {
		return ctx
	}
	return context.WithValue(ctx, queuedKey{}, waited)
}

// describe gives a request its id, its trace and its wait so far. It reports whether the client has asked
// for the phases.
func describe(ctx context.Context, info *gateway.Info) (explain bool) {
	info.ID = timing.NewID()
	info.Queued, _ = ctx.Value(queuedKey{}).(time.Duration)
	if v := metadata.ValueFromIncomingContext(ctx, "traceparent"); len(v) == 1 {
		info.Parent = timing.Parent{TraceParent: v[0], TraceState: metadata.ValueFromIncomingContext(ctx, "tracestate")}
	}
	return slices.Contains(metadata.ValueFromIncomingContext(ctx, fieldExplain), "true")
}

// identify sends a request's id, and its phases if there are any: in gRPC's trailer, or in the header of a
// JSON response. They cannot be part of an error, because clients compare the texts of etcd's errors.
func identify(ctx context.Context, id string, phases *timing.Phases) {
	fields := metadata.MD{fieldRequestID: {id}}
	if phases.Total() > 0 {
		fields[fieldTiming] = []string{phases.ServerTiming()}
	}
	j, ok := ctx.Value(jsonKey{}).(*jsonStream)
	switch {
	case !ok:
		_ = grpc.SetTrailer(ctx, fields) // fails only if the stream has ended
	case !j.method.ServerStreams && !j.method.ClientStreams: // other goroutines may write a stream
		for name, values := range fields {
			j.w.Header().Set(name, values[0])
		}
	}
}
