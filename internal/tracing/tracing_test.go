package tracing

import (
	"encoding/hex"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	collector "go.opentelemetry.io/proto/otlp/collector/trace/v1"
	otlp "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/internal/timing"
	"github.com/quorate-db/quorate/kv"
)

func TestEnvironment(t *testing.T) {
	const endpoint = "OTEL_EXPORTER_OTLP_ENDPOINT=http://127.0.0.1:4318 "
	for variables, want := range map[string]string{
		"":                          "off",
		"OTEL_SERVICE_NAME=db":      "off",
		endpoint:                    "on",
		"OTEL_TRACES_EXPORTER=otlp": "on",
		"OTEL_EXPORTER_OTLP_TRACES_ENDPOINT=http://127.0.0.1:4318/v1/traces": "on",
		endpoint + "OTEL_SDK_DISABLED=TRUE":                                  "off",
		endpoint + "OTEL_TRACES_EXPORTER=none":                               "off",
		endpoint + "OTEL_TRACES_EXPORTER=zipkin":                             "want otlp",
		endpoint + "OTEL_EXPORTER_OTLP_PROTOCOL=grpc":                        "want http/protobuf",
		"OTEL_EXPORTER_OTLP_ENDPOINT=localhost:4318":                         "want a URL",
	} {
		env := map[string]string{}
		for pair := range strings.FieldsSeq(variables) {
			name, value, _ := strings.Cut(pair, "=")
			env[name] = value
		}
		on, err := wanted(func(name string) string { return env[name] })
		if on != (want == "on") || (err != nil) != strings.HasPrefix(want, "want") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %t, %v; want %s", variables, on, err, want)
		}
	}
}

func TestSpansReachACollector(t *testing.T) {
	exports := make(chan *collector.ExportTraceServiceRequest, 8)
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		export := &collector.ExportTraceServiceRequest{}
		if err := proto.Unmarshal(body, export); err != nil || r.URL.Path != "/v1/traces" || r.Header.Get("Tenant") != "a" {
			t.Errorf("%s %v: %v", r.URL, r.Header, err)
		}
		exports <- export
	}))
	defer server.Close()
	t.Setenv("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", server.URL+"/v1/traces")
	t.Setenv("OTEL_EXPORTER_OTLP_HEADERS", "tenant=a")
	t.Setenv("OTEL_SERVICE_NAME", "orders-db")
	tracer, err := Start(t.Context(), Options{Node: 7, Name: "db1", Logger: slog.New(slog.DiscardHandler)})
	if err != nil || tracer == nil {
		t.Fatal(tracer, err)
	}
	const traceID, parentID = "4bf92f3577b34da6a3ce929d0e0e4736", "00f067aa0ba902b7"
	r := timing.Record{
		ID: "3f2a9c01d4e5b6a7", TraceID: traceID, Op: kv.ClientPut, Key: []byte("private"), Code: kv.CodeTimeout,
		Started: time.Unix(100, 0), Duration: 3 * time.Second, Phases: timing.Phases{timing.Forward: time.Second, timing.Sync: 2 * time.Second},
	}
	for _, sampled := range []string{"00", "01"} {
		if got := tracer.Trace(timing.Parent{TraceParent: "00-" + traceID + "-" + parentID + "-" + sampled}, &r); got != traceID {
			t.Errorf("the trace's id is %q", got)
		}
	}
	tracer.Close()
	if len(exports) != 1 {
		t.Fatalf("%d exports", len(exports))
	}
	export := <-exports
	spans := export.ResourceSpans[0].ScopeSpans[0].Spans
	root := spans[len(spans)-1]
	var got []string
	for _, s := range spans {
		got = append(got, fmt.Sprint(s.Name, " ", s.StartTimeUnixNano/1e9, "-", s.EndTimeUnixNano/1e9))
		if hex.EncodeToString(s.TraceId) != traceID || s != root && string(s.ParentSpanId) != string(root.SpanId) {
			t.Errorf("span %s is not below the request", s.Name)
		}
	}
	if strings.Join(got, ", ") != "forward 100-101, sync 101-103, put 100-103" {
		t.Errorf("the spans: %v", got)
	}
	if hex.EncodeToString(root.ParentSpanId) != parentID || root.Kind != otlp.Span_SPAN_KIND_SERVER || root.Status.Code != otlp.Status_STATUS_CODE_ERROR {
		t.Errorf("the request's span: %v", root)
	}
	if text := export.String(); !strings.Contains(text, "orders-db") || !strings.Contains(text, r.ID) || strings.Contains(text, "private") {
		t.Errorf("the export: %s", text)
	}
}
