package httpd

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/quorate-db/quorate/kv"
)

// Proxies refuse a header that does not fit their buffer.
func TestLongLinksAreLeftOut(t *testing.T) {
	r := newRig(t)
	for _, size := range []int{10, 3000} {
		prefix := strings.Repeat("k", size)
		for _, end := range "ab" {
			r.want(r.do("PUT", keyPrefix+prefix+string(end), "v"), 201)
		}
		a := r.want(r.do("GET", "/v1/kv?limit=1&prefix="+prefix, ""), 200)
		if link := a.header.Get("Link"); (link != "") != (size == 10) || !strings.Contains(a.body, `"next":"`) {
			t.Errorf("keys of %d bytes: a Link of %d bytes, %.200s", size, len(link), a.body)
		}
	}
	var many []kv.Served
	for i := range 1000 {
		many = append(many, kv.Served{Shard: kv.ShardID(i + 2), Node: kv.NodeID(i%100 + 1)})
	}
	w := &discard{h: http.Header{}}
	(&exchange{s: r.server, w: w}).servedBy(many, kv.Linearizable)
	for name, values := range w.h {
		if len(values[0]) > headerValueMax {
			t.Errorf("%s has %d bytes", name, len(values[0]))
		}
	}
}

// A client may close its sending half after the request and wait for the answer.
func TestHalfClosedConnectionsAreAnswered(t *testing.T) {
	r := newRig(t, func(o *Options) { o.Limits.CloseGrace = time.Minute })
	r.data.fail = func(ctx context.Context, _ string) error {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(750 * time.Millisecond): // for the server to see the end
			return nil
		}
	}
	for path, extra := range bothPaths {
		c := r.dial().write(request("PUT", keyPrefix+"k", "Host: x\r\n"+extra, "v"))
		if err := c.Conn.(*net.TCPConn).CloseWrite(); err != nil {
			t.Fatal(err)
		}
		if a := c.answer("PUT"); a.status != 201 && a.status != 204 {
			t.Errorf("%s: %d %s", path, a.status, a.body)
		}
	}
}

// The request of a client that has gone away ends before its deadline.
func TestRequestsEndAfterTheirClient(t *testing.T) {
	r := newRig(t, func(o *Options) { o.Limits.CloseGrace = time.Millisecond })
	entered, ended := make(chan struct{}), make(chan error)
	r.data.fail = func(ctx context.Context, _ string) error {
		entered <- struct{}{}
		<-ctx.Done()
		ended <- ctx.Err()
		return ctx.Err()
	}
	for path, extra := range bothPaths {
		c := r.dial().write(request("GET", keyPrefix+"k", "Host: x\r\nQuorate-Timeout: 1m\r\n"+extra, ""))
		<-entered
		_ = c.Close()
		if err := <-ended; !errors.Is(err, context.Canceled) {
			t.Errorf("%s: the request ended with %v", path, err)
		}
	}
}

// Many clients read no answer before they have sent the whole body.
func TestRefusedBodiesAreReadSoThatTheAnswerArrives(t *testing.T) {
	r := newRig(t)
	const size = 24 << 20
	chunk := fmt.Sprintf("%x\r\n%s\r\n", 1<<20, strings.Repeat("v", 1<<20))
	for name, c := range map[string]struct {
		head, body string
		status     int
	}{
		"declared":    {fmt.Sprintf("PUT /v1/kv/k HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n", size), strings.Repeat("v", size), 413},
		"chunked":     {"PUT /v1/kv/k HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n", strings.Repeat(chunk, size>>20) + "0\r\n\r\n", 413},
		"by a header": {fmt.Sprintf("PUT /v1/kv/k?ttl=x HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n", 3<<20), strings.Repeat("v", 3<<20), 400},
	} {
		conn := r.dial()
		if _, err := io.WriteString(conn, c.head+c.body); err != nil {
			t.Errorf("%s: the body was not taken: %v", name, err)
			continue
		}
		if a := conn.answer("PUT"); a.status != c.status || a.header.Get("Connection") != "close" {
			t.Errorf("%s: %d %v %s", name, a.status, a.header, a.body)
		}
	}
}

// HTTP/2 has no Connection header: net/http would end the connection of all requests.
func TestRefusalsOverHTTP2HaveTheirText(t *testing.T) {
	r, config := overTLS(t)
	conns := 0
	tr := &http.Transport{TLSClientConfig: config, ForceAttemptHTTP2: true, DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
		conns++
		return new(net.Dialer).DialContext(ctx, network, address)
	}}
	defer tr.CloseIdleConnections()
	for range 3 {
		for target, status := range map[string]int{"/v1/kv/k": 413, "/v1/kv/k?ttl=x": 400, "/v1/limits?x": 405} {
			req, err := http.NewRequest("PUT", "https://"+r.addr+target, strings.NewReader(strings.Repeat("v", kv.ValueBytesMax+1)))
			if err != nil {
				t.Fatal(err)
			}
			resp, err := tr.RoundTrip(req)
			if err != nil {
				t.Fatalf("%s: %v", target, err)
			}
			body, err := io.ReadAll(resp.Body)
			_ = resp.Body.Close()
			if err != nil || resp.StatusCode != status || resp.ProtoMajor != 2 || !strings.Contains(string(body), `"code":`) {
				t.Errorf("%s: %s %d %q %v", target, resp.Proto, resp.StatusCode, body, err)
			}
		}
	}
	if conns != 1 {
		t.Errorf("%d connections for 9 refusals", conns)
	}
}

func TestTokenAsPassword(t *testing.T) {
	g := newGuardedRig(t)
	g.fill()
	for path, extra := range bothPaths {
		for who, status := range map[string]int{"reader": 200, "elsewhere": 403, "revoked": 401} {
			header := "Host: x\r\nAuthorization: Basic " + base64.StdEncoding.EncodeToString([]byte("me:"+g.bearer[who])) + "\r\n" + extra
			if a := g.dial().write(request("GET", keyPrefix+"app/k", header, "")).answer("GET"); a.status != status {
				t.Errorf("%s (%s): %d %s", who, path, a.status, a.body)
			}
		}
	}
}

func TestNumbersAndConditionsInBodies(t *testing.T) {
	r := newRig(t)
	post := func(route, body string, status int, parts ...string) {
		t.Helper()
		a := r.want(r.do("POST", route, body, asJSON...), status)
		for _, part := range parts {
			if !strings.Contains(a.body, part) {
				t.Errorf("%s: no %s in %s", body, part, a.body)
			}
		}
	}
	post("/v1/txn", `{"then":[{"op":"add","key":"n","delta":-9223372036854775807}]}`, 200, `"-9223372036854775807"`)
	post("/v1/batch", `{"ops":[{"op":"add","key":"n","delta":"9223372036854775807"},{"op":"add","key":"n","delta": 4 }]}`, 200, `"value":"4"`)
	post("/v1/txn", `{"then":[{"op":"put","key":"a","value":"1","if_absent":true}],"if":[{"key":"n","exists":true}]}`, 200)
	post("/v1/txn", `{"then":[{"op":"put","key":"a","value":"2","if_absent":true}],"if":[{"key":"n","exists":true}]}`, 412, `"failed_guard":1`)
	post("/v1/txn", `{"then":[{"op":"put","key":"a","value":"2","if_absent":true}],"else":[{"op":"get","key":"a"}]}`, 200, `"succeeded":false`, `"value":"1"`)
	post("/v1/txn", `{"then":[{"op":"delete","key":"a","if_match":"*"}]}`, 200, `"deleted":1`)
}
