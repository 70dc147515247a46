package httpd

import (
	"context"
	"encoding/json"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate-db/quorate/internal/gateway"
	"github.com/quorate-db/quorate/internal/timing"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/api"
)

// fakeSlowLog is the slow log of a single node.
type fakeSlowLog struct {
	threshold time.Duration
	records   []timing.Record
}

func (l *fakeSlowLog) Threshold() time.Duration { return l.threshold }
func (l *fakeSlowLog) Add(r timing.Record)      { l.records = append(l.records, r) }

func (l *fakeSlowLog) List(_ context.Context, q timing.Query, show func(*timing.Record) bool) timing.List {
	list := timing.List{Threshold: l.threshold}
	for _, r := range l.records {
		if r.Node = testNode; q.Matches(&r) && (show == nil || show(&r)) {
			list.Requests = append(list.Requests, r)
		}
	}
	return list
}

func withSlowLog(l *fakeSlowLog) func(*Options) {
	return func(o *Options) {
		o.Gateway = gateway.New(gateway.Options{Data: o.Data, Access: o.Access, Now: o.Now, SlowLog: l})
	}
}

func TestEveryResponseHasItsOwnRequestID(t *testing.T) {
	s := New(Options{Data: newFakeData(), Cluster: &fakeCluster{}, Health: &fakeHealth{}, AllowedHosts: []string{"example.com"}})
	seen := map[string]bool{}
	for _, target := range []string{"/livez", "/", "/nowhere", keyPrefix + "absent", keyPrefix + "k?bad"} {
		w := httptest.NewRecorder()
		s.ServeHTTP(w, httptest.NewRequest("GET", target, nil))
		id := w.Header().Get(headerRequestID)
		if len(id) != 16 || seen[id] || w.Code >= 400 && !strings.Contains(w.Body.String(), `"request_id":"`+id+`"`) {
			t.Errorf("%s: id %q, status %d: %.300s", target, id, w.Code, w.Body)
		}
		seen[id] = true
	}
}

func TestSlowRequestIsExplainedAndKept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log, data := &fakeSlowLog{threshold: time.Second}, newFakeData()
		opts := Options{Data: data, Cluster: &fakeCluster{}, AllowedHosts: []string{"example.com"}}
		withSlowLog(log)(&opts)
		s := New(opts)
		put := func(sync time.Duration, headers ...string) *httptest.ResponseRecorder {
			data.fail = func(ctx context.Context, _ string) error {
				time.Sleep(sync)
				timing.From(ctx).Lap(timing.Sync)
				return nil
			}
			w, r := httptest.NewRecorder(), httptest.NewRequest("PUT", keyPrefix+"k", strings.NewReader("v"))
			for pair := range slices.Chunk(headers, 2) {
				r.Header.Add(pair[0], pair[1])
			}
			s.ServeHTTP(w, r)
			return w
		}
		if w := put(999*time.Millisecond, "Traceparent", "nonsense"); w.Code != 201 || w.Header().Get("Server-Timing") != "" || len(log.records) > 0 {
			t.Errorf("a fast request: %d %v, %+v", w.Code, w.Header(), log.records)
		}
		if w := put(0, headerExplain, "yes"); w.Code != 400 {
			t.Errorf("a bad header: %d", w.Code)
		}
		const trace = "4bf92f3577b34da6a3ce929d0e0e4736"
		w := put(1400*time.Millisecond, headerExplain, "true", "Traceparent", "00-"+trace+"-00f067aa0ba902b7-01")
		const want = `sync;dur=1400.000;desc="waiting for the leader's disk to sync", total;dur=1400.000`
		if got := w.Header().Get("Server-Timing"); got != want {
			t.Errorf("Server-Timing: %s", got)
		}
		if len(log.records) != 1 {
			t.Fatalf("%+v", log.records)
		}
		if r := log.records[0]; r.ID != w.Header().Get(headerRequestID) || r.TraceID != trace || r.Op != "put" || string(r.Key) != "k" {
			t.Errorf("%+v", r)
		}
	})
}

func TestSlowRequestsShowOnlyReadableKeys(t *testing.T) {
	log := &fakeSlowLog{}
	g := newGuardedRig(t, withSlowLog(log))
	own := g.access.all[slices.IndexFunc(g.access.all, func(t kv.Token) bool { return t.Name == "viewer" })].ID
	for i, key := range []string{"app/a", "other/\xff", "", "other/mine"} {
		r := timing.Record{ID: timing.NewID(), Op: "get", Key: []byte(key), Token: strings.Repeat("0", len(own)), TokenName: "web"}
		if r.Phases[timing.Lock] = time.Second; i == 3 {
			r.Token, r.TokenName = own, "viewer"
		}
		log.records = append(log.records, r)
	}
	for who, want := range map[string]string{
		"admin":    "app/a web, other/\xff web,  web, other/mine viewer",
		"operator": " web,  web,  web,  viewer",
		"viewer":   "app/a ,  viewer",
		"inside":   "app/a ",
	} {
		var list api.SlowRequests
		if err := json.Unmarshal([]byte(g.want(g.as(who, "GET", "/v1/slow", ""), 200).body), &list); err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, r := range list.Requests {
			if got = append(got, api.Decode(r.Key, r.KeyB64)+" "+r.TokenName); r.Phase != "lock" || (r.Token == "") != (r.TokenName == "") {
				t.Errorf("%s: %+v", who, r)
			}
		}
		if strings.Join(got, ", ") != want {
			t.Errorf("%s sees %q, want %q", who, got, want)
		}
	}
	for query, status := range map[string]int{"limit=0": 400, "limit=1001": 400, "id=": 400, "since=x": 400, "node=": 400, "x=1": 400, "node=nine": 404} {
		g.want(g.as("admin", "GET", "/v1/slow?"+query, ""), status)
	}
}
