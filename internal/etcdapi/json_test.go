package etcdapi

import (
	"bytes"
	"context"
	"encoding/json"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorate-db/quorate/internal/gateway"
)

// exchange is a request, and a part of its response. Without a body, it is a GET.
type exchange struct {
	path, body string
	status     int
	want       string
}

func (r *rig) check(header http.Header, exchanges ...exchange) {
	r.t.Helper()
	for _, x := range exchanges {
		req, w := httptest.NewRequestWithContext(r.ctx, http.MethodPost, "http://localhost"+x.path, strings.NewReader(x.body)), httptest.NewRecorder()
		if x.body == "" {
			req.Method = http.MethodGet
		}
		maps.Copy(req.Header, header)
		if r.server.serveHTTP(w, req); w.Code != x.status || !strings.Contains(w.Body.String(), x.want) {
			r.t.Errorf("%s %s: %d %.300s\nwant %d %s", x.path, x.body, w.Code, w.Body, x.status, x.want)
		}
	}
}

var samples = []exchange{
	{"/v3/lease/grant", `{"ID":7,"TTL":30}`, 200, `"ID":"7","TTL":"30"`},
	{"/v3beta/kv/put", `{"key":"YQ==","value":"MQ==","lease":7,"unknown":1}`, 200, `"revision":"2"`},
	{"/v3/kv/put", `{"key":`, 400, `"code":3`},
	{"/v3/kv/range", `{"key":"YQ==","range_end":"AA==","limit":1}`, 200, `"value":"MQ==","lease":"7"}],"count":"1"`},
	{"/v3/kv/txn", strings.Repeat(`{"success":[{"request_txn":`, 20) + "{}" + strings.Repeat("}]}", 20), 200, `"succeeded":true`},
	{"/v3/kv/txn", `{"compare":[{"key":"YQ==","target":9}]}`, 400, "unknown target"},
	{"/v3/lease/keepalive", `{"ID":7}{"ID":8}`, 200, `"ID":"8"}}`},
	{"/v3/lease/timetolive", `{"ID":7,"keys":true}`, 200, `"keys":["YQ=="]`},
	{"/v3/lock/lock", `{"name":"bA==","lease":7}`, 200, `"revision":"3","raft_term":"1"},"key":"bC83"`},
	{"/v3/lock/unlock", `{"key":"bC83"}`, 200, `"revision":"4"`},
	{"/v3/election/campaign", `{"name":"ZQ==","lease":7,"value":"MQ=="}`, 200, `"leader":{"name":"ZQ==","key":"ZS83","rev":"5","lease":"7"}`},
	{"/v3/election/leader", `{"name":"ZQ=="}`, 200, `"kv":{"key":"ZS83","create_revision":"5"`},
	{"/v3/election/resign", `{}`, 500, "must be provided"},
	{"/v3/kv/compaction", `{"revision":3}`, 200, `"revision":"5"`},
	{"/v3/watch", `{"create_request":{"key":"YQ==","start_revision":2}}`, 200, `"canceled":true,"compact_revision":"3"`},
	{"/v3/kv/deleterange", `{"key":"YQ==","prev_kv":true}`, 200, `"deleted":"1","prev_kvs":[{"key":"YQ=="`},
	{"/v3/cluster/member/list", `{}`, 200, `"peerURLs":["http://n1:7101"]`},
	{"/v3/maintenance/snapshot", `{}`, 501, "quorate backup"},
	{"/v3/auth/user/add", `{}`, 501, `"code":12`},
}

func TestRoutes(t *testing.T) {
	t.Parallel()
	r := newRig(t, gateway.Options{})
	for path, method := range routes {
		if r.server.methods[method].Handler == nil {
			t.Errorf("%s: there is no method %s", path, method)
		}
	}
	r.check(nil, samples...)
	r.await("the leader is found", func() bool { return r.server.leader.node.Load() != 0 })
	r.catchUp()
	r.check(nil,
		exchange{"/readyz?verbose", "", 200, "[+]linearizable_read ok\n[+]non_learner ok\nok\n"},
		exchange{"/livez/serializable_read", "", 200, "ok\n"},
		exchange{"/livez/linearizable_read", "", 404, ""},
		exchange{"/metrics", "", 200, "\netcd_server_has_leader 1\n"},
		exchange{"/metrics", "", 200, "\netcd_mvcc_db_total_size_in_bytes 6\n"},
		exchange{"/metrics", "", 200, `grpc_server_handled_total{grpc_code="InvalidArgument",grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary"} 1`},
	)
}

func TestMetricsNeedAToken(t *testing.T) {
	t.Parallel()
	access, texts := newTokens("elsewhere/")
	r := newRig(t, gateway.Options{Access: access})
	r.check(nil, exchange{"/metrics", "", 400, "user name is empty"}, exchange{"/health", "", 200, "true"})
	r.check(http.Header{"Authorization": {"Bearer " + texts[0]}}, exchange{"/metrics", "", 200, "etcd_server_version"})
}

func TestWithoutAMajority(t *testing.T) {
	t.Parallel()
	r := newRig(t, gateway.Options{})
	r.put("a", "1")
	r.put("b", "2")
	r.loseMajority()
	r.check(nil,
		exchange{"/v3/kv/range", `{"key":"YQ==","range_end":"AA==","limit":1,"serializable":true}`, 200, `"more":true,"count":"2"`},
		exchange{"/v3/kv/range", `{"key":"YQ==","revision":2,"serializable":true}`, 200, `"count":"1"`},
		exchange{"/v3/kv/range", `{"key":"YQ==","revision":4,"serializable":true}`, 400, "future revision"},
		exchange{"/v3/kv/range", `{"key":"YQ=="}`, 503, "no leader"},
		exchange{"/v3/kv/txn", `{"compare":[{"key":"YQ=="}],"failure":[{"request_range":{"key":"Yg==","serializable":true}}]}`, 200, `"value":"Mg=="`},
		exchange{"/v3/maintenance/status", `{}`, 200, `"errors":["etcdserver: no leader"]`},
		exchange{"/health", "", 503, "no leader"},
		exchange{"/health?serializable=true", "", 200, "true"},
		exchange{"/livez", "", 200, `"health":"true"`},
		exchange{"/readyz", "", 503, `"health":"false"`},
		exchange{"/readyz?verbose", "", 503, "[-]linearizable_read failed"},
		exchange{"/readyz?exclude=linearizable_read", "", 200, `"health":"true"`},
		exchange{"/metrics", "", 200, "\netcd_server_has_leader 0\n"},
	)
	before := r.commands.Load()
	r.check(http.Header{"Grpc-Metadata-Hasleader": {"true"}}, exchange{"/v3/kv/put", `{"key":"YQ=="}`, 503, "no leader"})
	if r.commands.Load() != before {
		t.Error("a put that requires a leader was sent without one")
	}
}

// No body makes a route panic, fail internally, answer with something other than JSON, or keep what it held.
func FuzzJSON(f *testing.F) {
	paths := slices.Sorted(maps.Keys(routes))
	for _, x := range samples {
		if i := slices.Index(paths, strings.TrimPrefix(x.path, "/v3/")); i >= 0 {
			f.Add(uint8(i), []byte(x.body))
		}
	}
	r := newRig(f, gateway.Options{})
	f.Fuzz(func(t *testing.T, route uint8, body []byte) {
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond) // ends watches and waits
		defer cancel()
		w := httptest.NewRecorder()
		r.server.serveHTTP(w, httptest.NewRequestWithContext(ctx, http.MethodPost, "http://localhost/v3/"+paths[int(route)%len(paths)], bytes.NewReader(body)))
		for line := range strings.Lines(w.Body.String()) {
			if !json.Valid([]byte(line)) || strings.Contains(line, `"code":13`) {
				t.Fatalf("%d %s", w.Code, line)
			}
		}
		if held := r.server.opts.Gateway.Figures(); held != (gateway.Figures{}) || r.server.metrics.watches.Load() != 0 {
			t.Fatalf("after the request: %+v", held)
		}
	})
}
