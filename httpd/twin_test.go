package httpd

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorate-db/quorate/kv"
)

// plainRig serves a rig's handlers by net/http alone, and returns the address.
func plainRig(t *testing.T) (*rig, string) {
	r := newRig(t)
	plain := &http.Server{Handler: r.server, MaxHeaderBytes: kv.HeaderBytesMax}
	t.Cleanup(func() { _ = plain.Close() })
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	go func() { _ = plain.Serve(l) }()
	return r, l.Addr().String()
}

// script makes the bytes of a few requests, and returns their methods: most are plain,
// some are odd in one way.
func script(rnd *rand.Rand) (text []byte, methods []string) {
	pick := func(of ...string) string { return of[rnd.IntN(len(of))] }
	var b bytes.Buffer
	for range 1 + rnd.IntN(6) {
		method, body, length := pick("GET", "GET", "PUT", "PUT", "HEAD", "DELETE", "POST"), "", ""
		target := keyPrefix + pick("a", "b", "a/b", "a//b", "%41", "%2f%00", "a%2Fb", "k.~_-", "a+b", "sp%20ce") + pick("", "", "", "?ttl=5m", "?op=add&delta=3", "?", "?nonsense=1")
		if method == "PUT" || rnd.IntN(12) == 0 {
			body = strings.Repeat("v", rnd.IntN(3)*rnd.IntN(40))
			length = fmt.Sprintf("Content-Length: %d\r\n", len(body))
		}
		fields := "Host: " + pick("x", "127.0.0.1:7001", "[::1]:80", "x", "localhost", "evil.example") + "\r\n"
		for range rnd.IntN(4) {
			fields += pick("If-Match: \"5\"", "if-none-match: *", "If-Match: *", "Content-Type: text/plain", "content-type:application/json ", "Quorate-Timeout: 2s",
				"Quorate-Timeout: nonsense", "X-Any:  thing\t", "x-aNy: other", "Idempotency-Key: a", "Accept: application/json", "Sec-Fetch-Site: cross-site",
				"Connection: keep-alive") + "\r\n"
		}
		proto := "HTTP/1.1"
		switch rnd.IntN(24) { // special cases
		case 0:
			fields += pick("Expect: 100-continue", "Expect: nonsense", "Upgrade: h2c", "Connection: close", "Connection: upgrade", "Pragma: no-cache", "Te: trailers") + "\r\n"
		case 1:
			fields += pick("Bad Name: x", "No-Colon", ": empty", " folded: x", "Ctl: \x01", "High: \xff", "Cr: a\rb", "Host: y") + "\r\n"
		case 2:
			body, length = "3\r\nabc\r\n0\r\n\r\n", "Transfer-Encoding: chunked\r\n"
		case 3:
			length = pick("Content-Length: -1", "Content-Length: +0", "Content-Length: 0x1", "Content-Length: ", "Content-Length: 0\r\nContent-Length: 0",
				"Content-Length: 99999999999999999999", "Content-Length: 0\r\nTransfer-Encoding: chunked") + "\r\n"
			body = ""
		case 4:
			target = pick("/v1/limits", "/v1/kv", "/nowhere", "*", "http://x"+target, keyPrefix, keyPrefix+"%zz", keyPrefix+"a b", keyPrefix+"\x7f", keyPrefix+"a#b", keyPrefix+"\xc3\xa4")
		case 5:
			proto = pick("HTTP/1.0", "HTTP/1.2", "http/1.1", "HTTP/1.1 ", "")
		case 6:
			method = pick("PATCH", "get", "G T", "", "OPTIONS")
		case 7:
			fields = strings.ReplaceAll(fields, "\r\n", "\n")
		case 8:
			fields = ""
		case 9, 10:
			method, target, body = "POST", pick("/v1/txn", "/v1/query", "/v1/batch", "/v1/txn?x=1"), pick(`{"gets":["a"]}`, `{"ops":[{"op":"delete","key":"a"}]}`, `{"then":[{"op":"get","key":"a"}]}`, "{", "")
			length = fmt.Sprintf("Content-Length: %d\r\n", len(body))
		case 11, 12:
			target = pick("/v1/kv", "/v1/kv?prefix=a", "/v1/kv?limit=x", "/v1/tokens/self", "/v1/shards")
			fields += "Accept: application/json\r\n"
		}
		methods = append(methods, method)
		b.WriteString(method + " " + target + " " + proto + "\r\n" + fields + length + "\r\n" + body)
	}
	// The last: whatever was not answered is answered or refused before the end.
	b.WriteString("GET /v1/limits HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
	return b.Bytes(), methods
}

// exchangeBytes writes a script, cut into pieces, and returns all answers.
func exchangeBytes(t *testing.T, addr string, text []byte, methods []string, cuts []int) []string {
	t.Helper()
	c, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	return exchangeOn(t, c, text, methods, cuts)
}

// exchangeOn is exchangeBytes on a connection, which it closes.
func exchangeOn(t *testing.T, c net.Conn, text []byte, methods []string, cuts []int) []string {
	t.Helper()
	defer c.Close()
	if err := c.SetDeadline(time.Now().Add(time.Minute)); err != nil {
		t.Fatal(err)
	}
	go func() { // the server may hang up before it has all
		from := 0
		for _, to := range append(cuts, len(text)) {
			_, _ = c.Write(text[from:to])
			from = to
		}
	}()
	var answers []string
	in := bufio.NewReader(c)
	for {
		method := "GET"
		if len(methods) > 0 {
			method = methods[0]
		}
		resp, err := http.ReadResponse(in, &http.Request{Method: method})
		if err != nil {
			return answers
		}
		if resp.StatusCode >= 200 && len(methods) > 0 {
			methods = methods[1:]
		}
		body, err := io.ReadAll(resp.Body)
		resp.Body.Close()
		if resp.Close {
			err = nil // what the server did not read any more may reset the connection
		}
		body = []byte(withoutRequestID(resp.Header, string(body)))
		resp.Header.Del("Date")
		resp.Header.Del(headerRequestID)
		names := slices.Sorted(maps.Keys(resp.Header))
		text := fmt.Sprint(resp.StatusCode, resp.Close, resp.ContentLength, string(body), err)
		for _, n := range names {
			text += fmt.Sprintf("\n%s: %q", n, resp.Header[n])
		}
		answers = append(answers, text)
		if resp.Close {
			return answers
		}
	}
}

// Package h1 and net/http answer alike and have the same effect, whatever is sent and
// however it is cut into packets.
func TestFastConnectionsAnswerLikeNetHTTP(t *testing.T) {
	fast := newRig(t)
	plain, addr := plainRig(t)
	var byH1 atomic.Int32
	fast.data.fail = func(ctx context.Context, _ string) error {
		if ctx.Value(http.ServerContextKey) == nil { // which net/http sets
			byH1.Add(1)
		}
		return nil
	}
	for seed := range uint64(600) {
		rnd := rand.New(rand.NewPCG(seed, 1))
		text, methods := script(rnd)
		var cuts []int
		for range rnd.IntN(3) {
			cuts = append(cuts, rnd.IntN(len(text)))
		}
		slices.Sort(cuts)
		got, want := exchangeBytes(t, fast.addr, text, methods, cuts), exchangeBytes(t, addr, text, methods, nil)
		if !reflect.DeepEqual(got, want) {
			t.Fatalf("seed %d\n%q\nfast: %q\nnet/http: %q", seed, text, got, want)
		}
	}
	if n := byH1.Load(); n < 150 {
		t.Errorf("only %d requests of 600 scripts were served by package h1", n)
	}
	if !reflect.DeepEqual(keysAndValues(fast.data), keysAndValues(plain.data)) {
		t.Errorf("fast: %v, net/http: %v", keysAndValues(fast.data), keysAndValues(plain.data))
	}
}

func keysAndValues(d *fakeData) map[string]string {
	d.mu.Lock()
	defer d.mu.Unlock()
	out := map[string]string{}
	for k, it := range d.items {
		out[k] = fmt.Sprint(it.Version, string(it.Value), it.ContentType)
	}
	return out
}

// Requests that do not fit into the buffer are passed to net/http: large heads, large bodies.
func TestLargeRequestsGoToNetHTTP(t *testing.T) {
	const bodyBytes = 24 << 10 // the most that package h1 serves
	r := newRig(t)
	for _, size := range []int{bodyBytes - 1, bodyBytes, bodyBytes + 1, 200_000} {
		value := strings.Repeat("x", size)
		c := r.dial()
		c.write(fmt.Sprintf("PUT /v1/kv/k%d HTTP/1.1\r\nHost: x\r\nX-Pad: %s\r\nContent-Length: %d\r\n\r\n%s", size, strings.Repeat("p", 5000), size, value))
		if a := c.answer("PUT"); a.status != 201 {
			t.Fatalf("%d bytes: %d %s", size, a.status, a.body)
		}
		if a := c.write(fmt.Sprintf("GET /v1/kv/k%d HTTP/1.1\r\nHost: x\r\n\r\n", size)).answer("GET"); a.body != value {
			t.Errorf("%d bytes: %d, %d bytes came back", size, a.status, len(a.body))
		}
	}
	c := r.dial().write("GET /v1/kv/none HTTP/1.1\r\nHost: x\r\nX-Pad: " + strings.Repeat("p", 8<<10) + "\r\n\r\n")
	if a := c.answer("GET"); a.status != 404 {
		t.Errorf("large head: %d", a.status)
	}
}

// Shutdown closes connections of the fast path: idle ones at once, busy ones with their answer,
// which announces it.
func TestShutdownEndsFastConnections(t *testing.T) {
	r := newRig(t)
	entered, leave := make(chan struct{}), make(chan struct{})
	var gets atomic.Int32
	r.data.fail = func(context.Context, string) error {
		if gets.Add(1) == 2 {
			close(entered)
			<-leave
		}
		return nil
	}
	idle, busy := r.dial(), r.dial()
	idle.write("GET /v1/kv/k HTTP/1.1\r\nHost: x\r\n\r\n").answer("GET")
	busy.write("GET /v1/kv/k HTTP/1.1\r\nHost: x\r\n\r\n")
	<-entered
	done := make(chan error, 1)
	go func() { done <- r.server.Shutdown(t.Context()) }()
	idle.closed()
	select {
	case err := <-done:
		t.Fatalf("shutdown did not wait: %v", err)
	default:
	}
	close(leave)
	if a := busy.answer("GET"); a.status != 404 || a.header.Get("Connection") != "close" {
		t.Errorf("the busy one: %d %v", a.status, a.header)
	}
	busy.closed()
	if err := <-done; err != nil {
		t.Error(err)
	}
}

// A client's fetch of the shard map, or a transaction, must not slow down its later requests.
func TestConnectionStaysFast(t *testing.T) {
	r := newRig(t)
	var fast atomic.Bool
	r.data.fail = func(ctx context.Context, _ string) error {
		fast.Store(ctx.Value(http.ServerContextKey) == nil) // which net/http sets
		return nil
	}
	for request, stays := range map[string]bool{
		"GET /v1/shards":                           true,
		"GET /livez":                               true,
		"GET /v1/nodes":                            true,
		"POST /v1/txn":                             true,
		"GET /v1/kv?prefix=a application/json":     true,
		"GET /v1/kv?prefix=a */*":                  true,
		"GET /v1/kv?prefix=a application/x-ndjson": false, // is streamed
	} {
		parts := strings.Fields(request + " */*")
		c := r.dial()
		c.write(fmt.Sprintf("%s %s HTTP/1.1\r\nHost: x\r\nAccept: %s\r\n\r\n", parts[0], parts[1], parts[2])).answer(parts[0])
		if c.write("GET /v1/kv/a HTTP/1.1\r\nHost: x\r\n\r\n").answer("GET"); fast.Load() != stays {
			t.Errorf("after %s, package h1 serves the connection: %t", request, !stays)
		}
	}
}
