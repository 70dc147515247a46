package httpd

import (
	"context"
	"iter"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate-db/quorate/kv"
)

var asEvents = []string{"Accept", "text/event-stream"}

// EventSource connects again after a stream that began with 200, and never after another status.
func TestEventSourceStatus(t *testing.T) {
	r := newRig(t)
	for _, code := range []kv.Code{kv.CodeUnavailable, kv.CodeTimeout, kv.CodeOverloaded, kv.CodeDraining} {
		r.data.watch = watchScript(&kv.Error{Code: code})
		a := r.want(r.do("GET", "/v1/watch", "", asEvents...), 200, string(code))
		if a.header.Get("Content-Type") != "text/event-stream" || !strings.HasPrefix(a.body, "retry: 1000\ndata: {\"type\":\"error\"") ||
			!strings.HasSuffix(a.body, "}\n\n") {
			t.Errorf("%s: %v %q", code, a.header, a.body)
		}
		r.want(r.do("GET", "/v1/watch", ""), kindOf(code).status)
	}
	r.data.watch = watchScript(&kv.Error{Code: kv.CodeCursorExpired, Version: 20}, kv.Changes{Through: 10})
	a := r.want(r.do("GET", "/v1/watch?since=10", "", asEvents...), 200, "cursor_expired")
	if !strings.HasPrefix(a.body, "id: 10\n") || a.header.Get("X-Accel-Buffering") != "no" {
		t.Errorf("%v %q", a.header, a.body)
	}
	r.want(r.do("GET", "/v1/watch?since=10", "", append(asEvents, "Last-Event-ID", "10")...), 410, "cursor_expired")
}

// A watch says at once when it begins to wait for a shard, and when it continues. Only a stream of
// server-sent events ends in between.
func TestWatchSaysThatItWaits(t *testing.T) {
	data := newFakeData()
	data.watch = func(context.Context, kv.WatchRequest) iter.Seq2[kv.Changes, error] {
		return func(yield func(kv.Changes, error) bool) {
			for second := range 10 {
				got := kv.Changes{Through: kv.Version(second + 1)}
				if second >= 1 && second <= 7 {
					got.Waiting = "shard 2: timeout"
				}
				if !yield(got, nil) {
					return
				}
				time.Sleep(time.Second)
			}
		}
	}
	synctest.Test(t, func(t *testing.T) {
		s := New(Options{Data: data, Cluster: &fakeCluster{}, Health: &fakeHealth{}, AllowedHosts: testHosts})
		get := func(accept string) string {
			req, w := httptest.NewRequest("GET", "/v1/watch", nil), httptest.NewRecorder()
			req.Header.Set("Accept", accept)
			s.ServeHTTP(w, req)
			return withoutRequestID(w.Header(), w.Body.String())
		}
		if got, want := get("application/x-ndjson"), `{"type":"mark","version":"1"}
{"type":"mark","version":"2","waiting":"shard 2: timeout"}
{"type":"mark","version":"7","waiting":"shard 2: timeout"}
{"type":"mark","version":"9"}
`; got != want {
			t.Errorf("got %s\nwant %s", got, want)
		}
		if got, want := get("application/json"), `{"events":[],"version":"2","waiting":"shard 2: timeout"}`; got != want {
			t.Errorf("got %s\nwant %s", got, want)
		}
		if got := get("text/event-stream"); !strings.HasSuffix(got, `"code":"unavailable","retryable":true}}`+"\n\n") || strings.Contains(got, "id: 9") {
			t.Errorf("the events do not end with an error: %s", got)
		}
	})
}
