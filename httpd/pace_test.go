package httpd

import (
	"net"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/quorate-db/quorate/internal/gateway"
)

const paceRate = 1 << 20

// TestLargeRequestsAreSlowedDown: large bodies beyond a client's credit are delayed, not
// refused.
func TestLargeRequestsAreSlowedDown(t *testing.T) {
	r := newRig(t, func(o *Options) { o.Limits.LargeBytesPerClient = 10 << 20 })
	haveRival(r)
	body := strings.Repeat("v", 3<<20)
	begin := time.Now()
	for range 6 { // 18 MiB; the last one waits for the part beyond the credit
		if a := r.do("PUT", keyPrefix+"large", body); a.status/100 != 2 {
			t.Fatalf("%d %s", a.status, a.body)
		}
	}
	if took := time.Since(begin); took < 500*time.Millisecond {
		t.Errorf("18 MiB at 10 MiB/s with a credit of 8 took %s", took)
	}
}

// TestInDebt: a client that owes minutes has its small requests served, its large ones
// refused when they cannot wait, and no other is the worse for it.
func TestInDebt(t *testing.T) {
	r := newRig(t, func(o *Options) { o.Limits.LargeBytesPerClient = paceRate })
	haveRival(r)
	large := strings.Repeat("v", 100<<10)
	r.want(r.do("PUT", keyPrefix+"k", large), 201)
	debt := r.requestFrom("127.0.0.1", time.Now())
	if debt.HoldBody(gateway.Body{Size: 600 * paceRate, Whole: 600 * paceRate, Declared: true}) == nil {
		t.Fatal("the node has room for 600 MiB") // the pace has counted them all the same
	}
	debt.End("", "")
	r.want(r.do("PUT", keyPrefix+"small", "v"), 201)
	r.want(r.do("GET", keyPrefix+"k", ""), 200)
	r.want(r.do("PUT", keyPrefix+"k", large, "Quorate-Timeout", "10ms"), 429, "overloaded", "not-applied")
	r.want(r.do("GET", "/v1/kv?limit=1", "", "Quorate-Timeout", "10ms"), 429, "overloaded", "not-applied")
	r.want(r.do("GET", "/v1/kv", "", "Quorate-Timeout", "10ms", "Accept", "application/x-ndjson"), 429, "overloaded", "not-applied")
	r.want(r.do("GET", keyPrefix+"k", "", "Quorate-Timeout", "10ms"), 429, "overloaded")
	r.want(r.do("GET", keyPrefix+"small", "", "Quorate-Timeout", "5s"), 200)
	put := "PUT /v1/kv/k HTTP/1.1\r\nHost: x\r\nContent-Length: " + strconv.Itoa(len(large)) + "\r\n\r\n"
	if a := r.dialFrom("127.0.0.2").write(put + large).answer("PUT"); a.status != 204 {
		t.Errorf("another address: %d %s", a.status, a.body)
	}
}

// haveRival makes another client ask for keys for an hour.
func haveRival(r *rig) {
	r.requestFrom("10.9.9.9", time.Now().Add(time.Hour)).End("", "")
}

// connFrom is a connection of which only the address is known.
type connFrom struct {
	net.Conn
	ip string
}

func (c *connFrom) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.ParseIP(c.ip)} }

// requestFrom begins a request for keys at the server's gateway, as another protocol would.
func (r *rig) requestFrom(ip string, at time.Time) *gateway.Request {
	r.t.Helper()
	g, conn, req := r.server.gateway, &connFrom{ip: ip}, &gateway.Request{}
	if !g.Admit(conn) {
		r.t.Fatal("the connection was refused")
	}
	g.Begin(r.t.Context(), req, gateway.Info{Need: gateway.NeedKeys, Place: g.PlaceOf(conn), Started: at})
	if err := req.Admit("", nil); err != nil {
		r.t.Fatal(err)
	}
	req.Start(0)
	return req
}

// TestAlone: a client that uses the node alone is not slowed down, and has no debt when another
// one arrives.
func TestAlone(t *testing.T) {
	r := newRig(t, func(o *Options) { o.Limits.LargeBytesPerClient = 1 << 10 })
	for range 4 { // 12 MiB, at the rate they would take an hour
		if a := r.do("PUT", keyPrefix+"large", strings.Repeat("v", 3<<20), "Quorate-Timeout", "5s"); a.status/100 != 2 {
			t.Fatalf("%d %s", a.status, a.body)
		}
		r.want(r.do("GET", keyPrefix+"large", "", "Quorate-Timeout", "5s"), 200)
		r.want(r.do("GET", "/v1/kv", "", "Quorate-Timeout", "5s"), 200)
	}
	haveRival(r)
	r.want(r.do("GET", "/v1/kv", "", "Quorate-Timeout", "5s"), 200)
}
