package httpd

import (
	"net/http"
	"testing"
	"time"
)

func TestWriteWaits(t *testing.T) {
	r := newRig(t, func(o *Options) { o.Limits.WatchesInFlight = 1 })
	const lock = keyPrefix + "jobs/night?ttl=15s&wait="
	first := r.want(r.do("PUT", lock+"1m", "web-1", "If-None-Match", "*"), 201).header.Get("ETag")
	a := r.want(r.do("PUT", lock+"10ms", "web-2", "If-None-Match", "*"), 412, "condition_failed", "not-applied")
	if a.header.Get("ETag") != first {
		t.Errorf("the holder has %s, not %s", first, a.header.Get("ETag"))
	}

	answers := make(chan answer)
	go func() { answers <- r.do("PUT", lock+"1m&waited=2m", "web-3", "If-None-Match", "*") }()
	for r.server.WaitingWrites() == 0 {
		time.Sleep(time.Millisecond)
	}
	r.want(r.do("PUT", lock+"1m", "web-4", "If-None-Match", "*"), 429, "overloaded", "not-applied")
	r.want(r.do("DELETE", keyPrefix+"jobs/night", "", "If-Match", first), 204)
	if next := r.want(<-answers, 201).header.Get("ETag"); next <= first {
		t.Errorf("version %s after %s", next, first)
	}

	if n := r.server.WaitingWrites(); n != 0 {
		t.Errorf("%d writes wait after the last one was answered", n)
	}
	go func() { answers <- r.do("PUT", lock+"1m", "web-5", "If-None-Match", "*") }()
	for r.server.WaitingWrites() == 0 {
		time.Sleep(time.Millisecond)
	}
	r.server.gateway.Drain()
	r.want(<-answers, 503, "draining", "not-applied")
}

func TestRetryWaitsOnlyForTheRest(t *testing.T) {
	for header, want := range map[string]time.Duration{"20s": 40 * time.Second, "1h": time.Nanosecond} {
		w := write{wait: time.Minute}
		err := w.resumeWait(&exchange{r: &http.Request{Header: http.Header{"Quorate-Waited": {header}}}})
		if err != nil || w.wait != want || w.waited != time.Minute-want {
			t.Errorf("after %s: wait %v, waited %v, %v", header, w.wait, w.waited, err)
		}
	}
}

func TestWritesThatCannotWait(t *testing.T) {
	r := newRig(t)
	for _, bad := range []struct {
		method, query string
		headers       []string
	}{
		{http.MethodPut, "wait=1s", nil},
		{http.MethodPut, "wait=1s", []string{"If-Match", "*"}},
		{http.MethodPut, "wait=1s", []string{"If-None-Match", `"12"`}},
		{http.MethodPut, "wait=2m", []string{"If-None-Match", "*"}},
		{http.MethodPut, "wait=1s&waited=-1s", []string{"If-None-Match", "*"}},
		{http.MethodPut, "wait=1s&waited=2562047h", []string{"If-None-Match", "*"}},
		{http.MethodPut, "wait=1s", []string{"If-None-Match", "*", "Quorate-Waited", "-1s"}},
		{http.MethodPut, "waited=1s", []string{"If-None-Match", "*"}},
		{http.MethodPut, "wait=0s", []string{"If-None-Match", "*"}},
		{http.MethodDelete, "wait=1s", []string{"If-None-Match", "*"}},
		{http.MethodPost, "op=add&delta=1&wait=1s", []string{"If-None-Match", "*"}},
	} {
		r.want(r.do(bad.method, keyPrefix+"k?"+bad.query, "", bad.headers...), 400, "invalid", "not-applied")
	}
}

func TestHooksKnowWhichRequestsWaited(t *testing.T) {
	r := newRig(t)
	for _, c := range []struct {
		method, target string
		status         int
		waited         bool
	}{
		{"PUT", "lock", 201, false},
		{"PUT", "lock?wait=200ms", 412, true},
		{"GET", "lock?wait=10ms", 304, true},
		{"GET", "absent", 404, false},
	} {
		r.want(r.do(c.method, keyPrefix+c.target, "", "If-None-Match", "*"), c.status)
		if got := (<-r.infos).Waited; got != c.waited {
			t.Errorf("%s %s: Waited is %t", c.method, c.target, got)
		}
	}
}
