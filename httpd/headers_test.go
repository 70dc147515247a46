package httpd

import (
	"strings"
	"testing"

	"github.com/gorilla/mux"
)

// TestNoRouteDropsACondition sends each condition to every route. Those that evaluate it are listed
// here, and have tests of their own. All others must refuse it.
func TestNoRouteDropsACondition(t *testing.T) {
	r := newRig(t)
	ofKeys := func(route string) bool {
		return strings.HasPrefix(route, "/v1/kv") || strings.HasPrefix(route, terraformPrefix) ||
			route == "/v1/txn" || route == "/v1/batch" || route == "/v1/query" || strings.Contains(route, "/leases")
	}
	conditions := []struct {
		name, value string
		accepted    func(method, route string) bool
	}{
		{"If-Match", `"1"`, func(m, route string) bool { return route == keyRoute || route == "/v1/config" && m != "GET" }},
		{"If-None-Match", "*", func(m, route string) bool { return route == keyRoute || m == "GET" }},
		{"If-Unmodified-Since", "Sat, 29 Oct 1994 19:43:31 GMT", func(m, _ string) bool { return m == "GET" }},
		{"Quorate-Fence", `lock="1"`, func(m, route string) bool { return ofKeys(route) || m == "GET" }},
		{"Idempotency-Key", "a", func(m, route string) bool { return ofKeys(route) || m == "GET" }},
		{"Content-MD5", "XrY7u+Ae7tCTyyK7j1rNww==", func(m, _ string) bool { return m == "GET" }},
	}
	fill := strings.NewReplacer("{key}", "k", "{state}", "s", "{id}", "2")
	err := r.server.mux.Walk(func(route *mux.Route, _ *mux.Router, _ []*mux.Route) error {
		e := route.GetHandler().(*endpoint)
		for _, m := range e.methods {
			for _, c := range conditions {
				if c.accepted(m.name, e.route) {
					continue
				}
				a := r.do(m.name, fill.Replace(e.route), "", c.name, c.value)
				if a.status != 400 || !strings.Contains(a.body, `"detail":"`+c.name) {
					t.Errorf("%s %s with %s: %d %s", m.name, e.route, c.name, a.status, a.body)
				}
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestConditionInHeaderOfTransaction(t *testing.T) {
	r := newRig(t)
	for route, body := range map[string]string{
		"/v1/txn": `{"then":[{"op":"put","key":"k","value":"v"}]}`, "/v1/batch": `{"ops":[{"op":"put","key":"k","value":"v"}]}`,
	} {
		a := r.want(r.do("POST", route, body, append(asJSON, "If-Match", `"1"`)...), 400, "invalid", "not-applied")
		if !strings.Contains(a.body, "if_match") {
			t.Errorf("%s does not say how to state a condition: %s", route, a.body)
		}
	}
	r.want(r.do("GET", keyPrefix+"k", ""), 404)
}

func TestChecksums(t *testing.T) {
	const ( // of "hello world"
		md5    = "XrY7u+Ae7tCTyyK7j1rNww=="
		sha256 = "uU0nuZNNPgilLlLX2n2r+sSE7+N6U4DukIj3rOLvzek="
	)
	r := newRig(t)
	for _, target := range [][2]string{{"PUT", keyPrefix + "k"}, {"POST", terraformPrefix + "s"}} {
		method, path := target[0], target[1]
		for _, h := range [][2]string{
			{"Content-MD5", md5}, {"Content-Digest", "sha-256=:" + sha256 + ":"}, {"Digest", "SHA-256=" + sha256},
			{"Repr-Digest", "unixsum=:AAE=:, md5=:" + md5 + ":"},
		} {
			for _, damaged := range []string{"hello worle", ""} {
				r.want(r.do(method, path, damaged, h[0], h[1]), 400, "invalid", "not-applied")
			}
			r.want(r.do("GET", path, ""), 404)
			if method == "PUT" { // the contract wants a state to be JSON
				r.want(r.do(method, path, "hello world", h[0], h[1]), 201)
				r.want(r.do("DELETE", path, ""), 204)
			}
		}
	}
	for _, h := range [][2]string{
		{"Content-MD5", ""}, {"Content-MD5", "5eb63bbbe01eeed093cb22bb8f5acdc3"}, {"Content-Digest", "unixsum=:AAE=:"},
		{"Content-Digest", "md5=:" + md5 + ":, sha-256=:" + md5 + ":"},
	} {
		r.want(r.do("PUT", keyPrefix+"k", "hello world", h[0], h[1]), 400, "invalid")
	}
	r.want(r.do("POST", terraformPrefix+"s", "{}", append(asJSON, "Content-MD5", "mZFLkyvTelC5g8XnyQrpOw==")...), 200)
	r.want(r.do("POST", "/v1/txn", `{"then":[{"op":"delete","key":"k"}]}`, append(asJSON, "Content-MD5", md5)...), 400, "invalid")
}

// Requests that h1 parses itself pass the same checks.
func TestFastPathChecksHeaders(t *testing.T) {
	r := newRig(t)
	c := r.dial()
	for _, h := range []string{"content-md5: XrY7u+Ae7tCTyyK7j1rNww==", "if-unmodified-since: Sat, 29 Oct 1994 19:43:31 GMT"} {
		if a := c.write("PUT /v1/kv/k HTTP/1.1\r\nHost: x\r\n" + h + "\r\nContent-Length: 1\r\n\r\nv").answer("PUT"); a.status != 400 {
			t.Errorf("%s: %d", h, a.status)
		}
	}
	r.want(r.do("GET", keyPrefix+"k", ""), 404)
}

func TestTerraformWriteIsAppliedOnce(t *testing.T) {
	r := newRig(t)
	post := func(state, key string) answer {
		return r.do("POST", terraformPrefix+"s", state, append(asJSON, "Idempotency-Key", key)...)
	}
	r.want(post(`{"serial":1}`, "a"), 200)
	r.want(post(`{"serial":2}`, "b"), 200)
	if a := r.want(post(`{"serial":1}`, "a"), 200); a.header.Get("Quorate-Replayed") != "true" {
		t.Errorf("not marked as replayed: %v", a.header)
	}
	r.want(post(`{"serial":3}`, "a"), 422)
	if a := r.want(r.do("GET", terraformPrefix+"s", ""), 200); a.body != `{"serial":2}` {
		t.Errorf("the state is %s", a.body)
	}
}

func TestWeakTagIsExplained(t *testing.T) {
	r := newRig(t)
	tag := r.want(r.do("PUT", keyPrefix+"k", "v"), 201).header.Get("Etag")
	for _, method := range []string{"GET", "PUT", "DELETE"} {
		if a := r.want(r.do(method, keyPrefix+"k", "", "If-Match", "W/"+tag), 412); !strings.Contains(a.body, "weak") {
			t.Errorf("%s: %s", method, a.body)
		}
		if a := r.want(r.do(method, keyPrefix+"k", "", "If-Match", `W/"1"`), 412); strings.Contains(a.body, "weak") {
			t.Errorf("%s with an outdated tag: %s", method, a.body)
		}
	}
}
