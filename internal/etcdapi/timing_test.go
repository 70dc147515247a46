package etcdapi

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/quorate-db/quorate/internal/gateway"
	"github.com/quorate-db/quorate/internal/timing"
)

func TestCallsAreIdentifiedAndExplained(t *testing.T) {
	traced := make(chan timing.Record, 3)
	r := newRig(t, gateway.Options{Trace: func(_ timing.Parent, record *timing.Record) string {
		traced <- *record
		return ""
	}})
	const trace = "4bf92f3577b34da6a3ce929d0e0e4736"
	var trailer metadata.MD
	ctx := metadata.AppendToOutgoingContext(r.ctx, fieldExplain, "true", "traceparent", "00-"+trace+"-00f067aa0ba902b7-01")
	must(t, second(r.kv.Put(ctx, &pb.PutRequest{Key: []byte("a")}, grpc.Trailer(&trailer))))
	put := <-traced
	if put.TraceID != trace || string(put.Key) != string(testKeyspace.Prefix)+"a" || strings.Join(trailer[fieldRequestID], "") != put.ID ||
		!strings.Contains(strings.Join(trailer[fieldTiming], ""), "total;dur=") {
		t.Errorf("%+v with the trailer %v", put, trailer)
	}

	_, err := r.kv.Range(r.ctx, &pb.RangeRequest{Key: []byte("a"), Revision: 99}, grpc.Trailer(&trailer))
	if failed := <-traced; err == nil || strings.Join(trailer[fieldRequestID], "") != failed.ID || trailer[fieldTiming] != nil {
		t.Errorf("%v with the trailer %v", err, trailer)
	}

	w := httptest.NewRecorder()
	r.server.serveHTTP(w, httptest.NewRequestWithContext(r.ctx, http.MethodPost, "http://localhost/v3/kv/range", strings.NewReader(`{"key":"YQ=="}`)))
	if get := <-traced; w.Header().Get(fieldRequestID) != get.ID || len(get.ID) != 16 {
		t.Errorf("%+v with the header %v", get, w.Header())
	}
}
