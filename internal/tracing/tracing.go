// Package tracing sends a trace of each operation on keys to an OTLP collector, with OpenTelemetry's SDK. The
// SDK's environment variables configure it.
//
// Spans are made when a request has ended, from its phases. So the code that serves requests knows nothing
// of tracing. Spans hold no keys, because the readers of a collector need no token.
package tracing

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/go-logr/logr"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/sdk/resource"
	sdk "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"
	"golang.org/x/time/rate"

	"github.com/quorate-db/quorate/internal/timing"
	"github.com/quorate-db/quorate/kv"
)

// closeWait bounds how long a node that stops waits for its collector.
const closeWait = 2 * time.Second

// Options describe the node to the collector.
type Options struct {
	Node    kv.NodeID
	Name    string
	Release string
	Logger  *slog.Logger // receives failed exports, once a minute at most
}

// Tracer exports the requests of one node. Spans wait in a bounded queue, and are dropped if it is full.
type Tracer struct {
	provider *sdk.TracerProvider
	tracer   trace.Tracer
}

// Start returns a Tracer, which the caller closes. It returns nil if the environment does not ask for traces.
func Start(ctx context.Context, o Options) (*Tracer, error) {
	if on, err := wanted(os.Getenv); !on {
		return nil, err
	}
	otel.SetLogger(logr.FromSlogHandler(o.Logger.Handler())) // its default writes to standard error, which may block
	seldom := &rate.Sometimes{Interval: time.Minute}
	otel.SetErrorHandler(otel.ErrorHandlerFunc(func(err error) {
		seldom.Do(func() { o.Logger.Warn("cannot export traces", "err", err) })
	}))
	node, err := resource.New(ctx, resource.WithTelemetrySDK(), resource.WithAttributes(
		attribute.String("service.name", "quorate"),
		attribute.String("service.version", o.Release),
		attribute.String("service.instance.id", o.Node.String()),
		attribute.String("quorate.node.name", o.Name),
	), resource.WithFromEnv())
	if err != nil {
		return nil, fmt.Errorf("OTEL_RESOURCE_ATTRIBUTES: %w", err)
	}
	exporter, err := otlptracehttp.New(ctx)
	if err != nil {
		return nil, fmt.Errorf("start the OTLP exporter: %w", err)
	}
	provider := sdk.NewTracerProvider(sdk.WithBatcher(exporter), sdk.WithResource(node))
	return &Tracer{provider: provider, tracer: provider.Tracer("github.com/quorate-db/quorate")}, nil
}

// wanted reports whether the environment asks for traces. It returns an error if it asks for them in a way
// that the exporter cannot follow.
func wanted(env func(string) string) (bool, error) {
	setting := func(name string) string {
		return cmp.Or(env("OTEL_EXPORTER_OTLP_TRACES_"+name), env("OTEL_EXPORTER_OTLP_"+name))
	}
	exporter, endpoint, protocol := strings.ToLower(env("OTEL_TRACES_EXPORTER")), setting("ENDPOINT"), setting("PROTOCOL")
	switch {
	case strings.EqualFold(env("OTEL_SDK_DISABLED"), "true"), exporter == "none", exporter == "" && endpoint == "":
		return false, nil
	case exporter != "" && !slices.Contains(strings.Split(exporter, ","), "otlp"):
		return false, fmt.Errorf("OTEL_TRACES_EXPORTER is %q: want otlp or none", exporter)
	case protocol != "" && protocol != "http/protobuf":
		return false, fmt.Errorf("OTEL_EXPORTER_OTLP_PROTOCOL is %q: want http/protobuf, which collectors serve on port 4318", protocol)
	}
	if u, err := url.Parse(endpoint); endpoint != "" && (err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "") {
		return false, errors.New("OTEL_EXPORTER_OTLP_ENDPOINT: want a URL like http://collector:4318")
	}
	return true, nil
}

// Close exports the spans that wait, if the collector takes them soon.
func (t *Tracer) Close() {
	ctx, cancel := context.WithTimeout(context.Background(), closeWait)
	defer cancel()
	if err := t.provider.Shutdown(ctx); err != nil {
		otel.Handle(err)
	}
}

// Trace exports a request as a span with one child for each phase, and returns the id of its trace. If the
// sampler drops the request, it returns the id that the client has sent.
func (t *Tracer) Trace(parent timing.Parent, r *timing.Record) string {
	ctx := context.Background()
	if r.TraceID != "" {
		fields := propagation.MapCarrier{"traceparent": parent.TraceParent, "tracestate": strings.Join(parent.TraceState, ",")}
		ctx = propagation.TraceContext{}.Extract(ctx, fields)
	}
	ctx, span := t.tracer.Start(ctx, string(r.Op), trace.WithSpanKind(trace.SpanKindServer), trace.WithTimestamp(r.Started))
	if !span.IsRecording() {
		return r.TraceID
	}
	describe(span, r)
	at := r.Started
	for phase, took := range r.Phases.All() { // a phase may be the sum of several waits, so they are laid end to end
		_, child := t.tracer.Start(ctx, phase.String(), trace.WithTimestamp(at),
			trace.WithAttributes(attribute.String("quorate.phase.description", phase.Description())))
		at = at.Add(took)
		child.End(trace.WithTimestamp(at))
	}
	span.End(trace.WithTimestamp(r.Ended()))
	return span.SpanContext().TraceID().String()
}

// describe sets the attributes and the status of a request's span.
func describe(span trace.Span, r *timing.Record) {
	span.SetAttributes(
		attribute.String("db.system.name", "quorate"),
		attribute.String("db.operation.name", string(r.Op)),
		attribute.String("quorate.request_id", r.ID),
		attribute.String("quorate.longest_phase", r.Phases.Longest().String()),
	)
	if r.Shard != 0 {
		span.SetAttributes(attribute.Int64("quorate.shard", int64(r.Shard)), attribute.String("quorate.served_by", r.ServedBy.String()))
	}
	if r.Code != "" {
		span.SetAttributes(attribute.String("db.response.status_code", string(r.Code)))
	}
	switch r.Code { // a missing key or a false condition is no fault of the server
	case kv.CodeUnavailable, kv.CodeOverloaded, kv.CodeDraining, kv.CodeTimeout, kv.CodeOutcomeUnknown,
		kv.CodeStorageFull, kv.CodeCorrupt, kv.CodeInternal:
		span.SetAttributes(attribute.String("error.type", string(r.Code)))
		span.SetStatus(codes.Error, string(r.Code))
	}
}
