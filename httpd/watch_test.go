package httpd

import (
	"bufio"
	"context"
	"fmt"
	"iter"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// watchScript returns a watch that answers with the given changes and then with an error. Without one, it
// answers every few milliseconds until the client leaves.
func watchScript(err error, answers ...kv.Changes) func(context.Context, kv.WatchRequest) iter.Seq2[kv.Changes, error] {
	return func(ctx context.Context, w kv.WatchRequest) iter.Seq2[kv.Changes, error] {
		return func(yield func(kv.Changes, error) bool) {
			last := kv.Changes{Through: max(w.Since, 1)}
			for _, got := range answers {
				if last.Through = got.Through; !yield(got, nil) {
					return
				}
			}
			if err != nil {
				yield(kv.Changes{}, err)
				return
			}
			for ctx.Err() == nil && yield(last, nil) {
				time.Sleep(5 * time.Millisecond)
			}
		}
	}
}

var someChanges = kv.Changes{Through: 12, Changes: []*kvpb.Change{
	{Item: &kvpb.Item{Key: []byte("a"), Value: []byte("1"), Version: 11, ContentType: "text/plain"}},
	{Item: &kvpb.Item{Key: []byte("a"), Value: []byte("\xff"), Version: 12}, Previous: 11},
	{Item: &kvpb.Item{Key: []byte("\xfe"), Version: 12}, Deleted: true, Previous: 9},
}}

func TestWatchStream(t *testing.T) {
	r := newRig(t)
	expired := &kv.Error{Code: kv.CodeCursorExpired, Detail: "too late", Version: 99}
	r.data.watch = watchScript(expired, kv.Changes{Through: 10}, kv.Changes{Through: 10}, someChanges)
	a := r.want(r.do("GET", "/v1/watch?since=10", ""), 200)
	want := `{"type":"mark","version":"10"}
{"type":"put","key":"a","value":"1","version":"11","content_type":"text/plain"}
{"type":"put","key":"a","value_b64":"/w==","version":"12","previous":"11","more":true}
{"type":"delete","key_b64":"/g==","version":"12","previous":"9"}
{"type":"error","error":{"type":"urn:quorate:problem:cursor_expired","title":"The changes since then are no longer kept","status":410,` +
		`"detail":"too late","code":"cursor_expired","retryable":false,"version":"99"}}
`
	if a.body != want || a.header.Get("Content-Type") != "application/x-ndjson" {
		t.Errorf("got %s\nwant %s", a.body, want)
	}
	r.data.watch = watchScript(expired)
	r.want(r.do("GET", "/v1/watch?since=10", ""), 410, "cursor_expired")
	r.data.watch = watchScript(nil, kv.Changes{Through: 10})
	r.want(r.do("HEAD", "/v1/watch", ""), 200)
	if a := r.want(r.do("GET", "/v1/watch?keys_only&wait=5s", ""), 200); a.body == "" {
		t.Error("no answer")
	}
}

func TestWatchOnce(t *testing.T) {
	r := newRig(t)
	r.data.watch = watchScript(nil, kv.Changes{Through: 10}, someChanges)
	asked := kv.WatchRequest{}
	next := r.data.watch
	r.data.watch = func(ctx context.Context, w kv.WatchRequest) iter.Seq2[kv.Changes, error] {
		asked = w
		return next(ctx, w)
	}
	a := r.want(r.do("GET", "/v1/watch?prefix=a&since=10&keys_only", "", "Accept", "application/json"), 200)
	if want := `{"events":[{"type":"put","key":"a","version":"11","content_type":"text/plain"},{"type":"put","key":"a","version":"12","previous":"11"},` +
		`{"type":"delete","key_b64":"/g==","version":"12","previous":"9"}],"version":"12"}`; a.body != want {
		t.Errorf("got %s\nwant %s", a.body, want)
	}
	if string(asked.Spans[0].Start) != "a" || string(asked.Spans[0].End) != "b" || asked.Since != 10 || !asked.KeysOnly {
		t.Errorf("asked for %+v", asked)
	}
	a = r.want(r.do("GET", "/v1/watch?prefix=b&prefix=ab&prefix=a&prefix=c&events=delete&wait=5s", ""), 200)
	if want := `{"events":[{"type":"delete","key_b64":"/g==","version":"12","previous":"9"}],"version":"12"}`; a.body != want {
		t.Errorf("got %s\nwant %s", a.body, want)
	}
	if got := fmt.Sprintf("%s", asked.Spans); got != "[{a b} {b c} {c d}]" {
		t.Errorf("asked for %s", got)
	}
	r.want(r.do("GET", "/v1/watch?key=b&key=a&key=ab&prefix=ab&key=a&key=abc&wait=5s", ""), 200)
	if got := fmt.Sprintf("%q", asked.Spans); got != `[{"a" "a\x00"} {"ab" "ac"} {"b" "b\x00"}]` {
		t.Errorf("asked for %s", got)
	}
	next = watchScript(nil, kv.Changes{Through: 10})
	if a := r.want(r.do("GET", "/v1/watch?wait=20ms", ""), 200); a.body != `{"events":[],"version":"10"}` {
		t.Errorf("without changes: %s", a.body)
	}
	for _, bad := range []string{"since=0", "since=x", "wait=0s", "wait=61s", "wait=x", "prefix=a&start=b", "start=b&end=a", "sinse=1", "keys_only=1", "events=put",
		"events=delete&initial", "key=", "key=a&start=a", "key=a&end=b", "start=a&end=c&prefix=b", "start=a&start=b"} {
		r.want(r.do("GET", "/v1/watch?"+bad, ""), 400, "invalid")
	}
	r.want(r.do("GET", "/v1/watch?wait=1s", "", "Accept", "application/x-ndjson"), 400, "invalid")
}

func TestWatchTouches(t *testing.T) {
	r := newRig(t)
	touched := &kvpb.Change{Item: &kvpb.Item{Key: []byte("a"), Version: 12, ExpiresMs: 1000}, Touched: true, Previous: 8}
	r.data.watch = func(ctx context.Context, w kv.WatchRequest) iter.Seq2[kv.Changes, error] {
		if !w.Touches {
			t.Error("touches were not asked for")
		}
		return watchScript(nil, kv.Changes{Through: 12, Changes: []*kvpb.Change{touched}})(ctx, w)
	}
	a := r.want(r.do("GET", "/v1/watch?since=10&touches=true", "", "Accept", "application/json"), 200)
	if want := `{"events":[{"type":"touch","key":"a","version":"12","expires":"1970-01-01T00:00:01.000Z","previous":"8"}],"version":"12"}`; a.body != want {
		t.Errorf("got %s\nwant %s", a.body, want)
	}
}

func TestWatchesAreLimited(t *testing.T) {
	r := newRig(t, func(o *Options) { o.Limits.WatchesInFlight, o.Limits.DataInFlight = 2, 2 })
	r.data.watch = watchScript(nil)
	for range 2 {
		resp, err := r.client.Get("http://" + r.addr + "/v1/watch")
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
	}
	r.want(r.do("GET", "/v1/watch", ""), 429, "overloaded")
	r.want(r.do("GET", keyPrefix+"none", ""), 404) // watches leave room for other requests
}

// TestWatchesEnd: a client that has gone holds no place.
func TestWatchesEnd(t *testing.T) {
	r := newRig(t)
	r.data.watch = watchScript(nil)
	resp, err := r.client.Get("http://" + r.addr + "/v1/watch")
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	for until := time.Now().Add(10 * time.Second); r.server.Watches() > 0 || r.server.gateway.Figures().Data != 0; time.Sleep(time.Millisecond) {
		if time.Now().After(until) {
			t.Fatalf("%d watches and %d requests are counted, and the client has gone", r.server.Watches(), r.server.gateway.Figures().Data)
		}
	}
}

// TestWatchHoldsLargeChanges: a node that holds too many answers refuses further large changes.
func TestWatchHoldsLargeChanges(t *testing.T) {
	const answerBytesSmall = 64 << 10 // the gateway counts larger ones
	r := newRig(t, func(o *Options) { o.Limits.AnswerBytesInFlight = 3 * answerBytesSmall })
	large := kv.Changes{Through: 12, Changes: []*kvpb.Change{{Item: &kvpb.Item{Key: []byte("a"), Value: make([]byte, 2*answerBytesSmall), Version: 12}}}}
	r.data.watch = watchScript(&kv.Error{Code: kv.CodeInternal}, kv.Changes{Through: 10}, large, large)
	a := r.want(r.do("GET", "/v1/watch", "", "Quorate-Timeout", "100ms"), 200)
	if all := lines(a.body); len(all) != 4 || !strings.Contains(all[3], `"internal"`) {
		t.Errorf("%d lines, the last one is %.200s", len(all), all[len(all)-1])
	}
	large.Changes[0].Item.Value = make([]byte, 4*answerBytesSmall)
	a = r.want(r.do("GET", "/v1/watch", "", "Quorate-Timeout", "100ms"), 200)
	if all := lines(a.body); len(all) != 2 || !strings.Contains(all[1], `"overloaded"`) {
		t.Errorf("%d lines, the last one is %.200s", len(all), all[len(all)-1])
	}
}

// TestWatchEndsWithTheServer: the last line is a mark, so that the client can continue from there.
func TestWatchEndsWithTheServer(t *testing.T) {
	r := newRig(t)
	r.data.watch = watchScript(nil, kv.Changes{Through: 10}, kv.Changes{Through: 20})
	resp, err := r.client.Get("http://" + r.addr + "/v1/watch")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	lines := bufio.NewScanner(resp.Body)
	lines.Scan()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	go func() { _ = r.server.Shutdown(ctx) }() // the rig looks at the error
	last := ""
	for lines.Scan() {
		last = lines.Text()
	}
	if lines.Err() != nil || last != `{"type":"mark","version":"20"}` {
		t.Errorf("the last line is %q: %v", last, lines.Err())
	}
}

func TestWatchNeedsTheWholeRange(t *testing.T) {
	g := newGuardedRig(t)
	bearer := func(name string) string { return "Bearer " + g.bearer[name] }
	g.data.watch = watchScript(nil, kv.Changes{Through: 10}, someChanges)
	for target, status := range map[string]int{"/v1/watch?wait=1s": 403, "/v1/watch?wait=1s&prefix=ap": 403,
		"/v1/watch?wait=1s&prefix=app/x&prefix=b": 403, "/v1/watch?wait=1s&prefix=app/x&prefix=app/y": 200, "/v1/watch?wait=1s&prefix=app/x": 200} {
		g.want(g.do("GET", target, "", "Authorization", bearer("viewer")), status)
	}
	// A revoked token ends the stream.
	token, id := g.access.token(kv.TokenOrder{Grants: grants("reader")})
	g.data.watch = func(ctx context.Context, w kv.WatchRequest) iter.Seq2[kv.Changes, error] {
		return func(yield func(kv.Changes, error) bool) {
			yield(kv.Changes{Through: 10}, nil)
			_, _ = g.access.RevokeToken(ctx, id)
			if yield(someChanges, nil) {
				t.Error("the watch goes on")
			}
		}
	}
	a := g.want(g.do("GET", "/v1/watch", "", "Authorization", "Bearer "+token), 200)
	if all := lines(a.body); len(all) != 2 || !strings.Contains(all[1], `"unauthenticated"`) {
		t.Errorf("after the token was revoked: %s", a.body)
	}
}

func TestWatchBeginsWithTheState(t *testing.T) {
	r := newRig(t)
	fill(r, "a/1", "a/2", "b")
	at := kv.Version(r.data.version).String()
	end := kv.Errorf(kv.CodeUnavailable, kv.OutcomeNone, "no leader")
	state := `{"type":"snapshot"}
{"type":"put","key":"a/1","version":"1152921504606846977","initial":true}
{"type":"put","key":"a/2","version":"1152921504606846978","initial":true}
{"type":"synced","version":"` + at + `"}
`
	var since []kv.Version
	var deadlines []time.Time
	r.data.fail = func(ctx context.Context, method string) error {
		if until, ok := ctx.Deadline(); ok && method == "Cut" {
			deadlines = append(deadlines, until)
		}
		return nil
	}
	r.data.watch = func(ctx context.Context, w kv.WatchRequest) iter.Seq2[kv.Changes, error] {
		if since = append(since, w.Since); w.Since == 5 {
			return watchScript(&kv.Error{Code: kv.CodeCursorExpired})(ctx, w)
		}
		return watchScript(end, kv.Changes{Through: w.Since}, someChanges)(ctx, w)
	}
	for _, target := range []string{"/v1/watch?prefix=a/&initial&keys_only", "/v1/watch?prefix=a/&initial&keys_only&since=5"} {
		a := r.want(r.do("GET", target, ""), 200)
		if rest, ok := strings.CutPrefix(a.body, state); !ok || !strings.HasPrefix(rest, `{"type":"put","key":"a","version":"11"`) {
			t.Errorf("%s: %s", target, a.body)
		}
	}
	if want := []kv.Version{kv.Version(r.data.version), 5, kv.Version(r.data.version)}; !slices.Equal(since, want) {
		t.Errorf("watched since %v, want %v", since, want)
	}
	r.want(r.do("GET", "/v1/watch?initial&wait=1s", ""), 400, "invalid")

	// The changes may be lost when the request's own deadline has long passed.
	deadlines = nil
	lost := false
	r.data.watch = func(ctx context.Context, w kv.WatchRequest) iter.Seq2[kv.Changes, error] {
		if lost = !lost; lost {
			return watchScript(&kv.Error{Code: kv.CodeCursorExpired})(ctx, w)
		}
		return watchScript(end)(ctx, w)
	}
	r.want(r.do("GET", "/v1/watch?prefix=a/&initial&keys_only", ""), 200)
	if len(deadlines) != 2 || !deadlines[1].After(deadlines[0]) {
		t.Errorf("the state was read until %v", deadlines)
	}
}

func TestWatchAsEvents(t *testing.T) {
	r := newRig(t)
	r.data.watch = watchScript(&kv.Error{Code: kv.CodeInternal}, kv.Changes{Through: 10}, someChanges)
	a := r.want(r.do("GET", "/v1/watch?since=3&keys_only", "", "Accept", "text/event-stream", "Last-Event-ID", "7"), 200)
	want := `id: 10
data: {"type":"mark","version":"10"}

id: 11
data: {"type":"put","key":"a","version":"11","content_type":"text/plain"}

data: {"type":"put","key":"a","version":"12","previous":"11","more":true}

id: 12
data: {"type":"delete","key_b64":"/g==","version":"12","previous":"9"}

data: {"type":"error",`
	if !strings.HasPrefix(a.body, want) || a.header.Get("Content-Type") != "text/event-stream" {
		t.Errorf("got %s\nwant %s", a.body, want)
	}
	r.want(r.do("GET", "/v1/watch", "", "Accept", "text/event-stream", "Last-Event-ID", "x"), 400, "invalid")
}

func TestWaitForAKey(t *testing.T) {
	r := newRig(t)
	r.data.watch = func(ctx context.Context, w kv.WatchRequest) iter.Seq2[kv.Changes, error] {
		return func(yield func(kv.Changes, error) bool) {
			if !yield(kv.Changes{Through: 10}, nil) {
				return
			}
			put := &kvpb.Op{Kind: kvpb.OpKind_OP_PUT, Key: w.Spans[0].Start, Value: []byte("new")} // while the client waits
			_, _ = r.data.Txn(ctx, &kvpb.Txn{Then: []*kvpb.Op{put}}, nil)
			yield(someChanges, nil)
		}
	}
	a := r.want(r.do("GET", keyPrefix+"k?wait=5s", ""), 200)
	b := r.want(r.do("GET", keyPrefix+"k?wait=5s", "", "If-None-Match", a.header.Get("ETag")), 200)
	if a.body != "new" || a.header.Get("ETag") == b.header.Get("ETag") {
		t.Errorf("%+v, then %+v", a, b)
	}
	r.data.watch = watchScript(nil, kv.Changes{Through: 10})
	r.want(r.do("GET", keyPrefix+"k?wait=20ms", "", "If-None-Match", b.header.Get("ETag")), 304)
	r.want(r.do("GET", keyPrefix+"none?wait=20ms", ""), 404)
	r.want(r.do("GET", keyPrefix+"k?wait=20ms", ""), 200)
	r.want(r.do("GET", keyPrefix+"none?wait=1s&at=5", ""), 400, "invalid")
}
