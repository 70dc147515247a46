package httpd

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/quorate-db/quorate/internal/gateway"
)

// More uploads than fit into the budget wait for one another, whether or not they declare their length.
func TestParallelUploadsWait(t *testing.T) {
	const size, uploads = 1 << 20, 24
	r := newRig(t, func(o *Options) { o.Limits.BodyBytesPerClient = 12 << 20 })
	release := make(chan struct{})
	r.data.fail = func(context.Context, string) error { <-release; return nil }
	var wg sync.WaitGroup
	for i := range uploads {
		wg.Go(func() {
			var body io.Reader = strings.NewReader(strings.Repeat("v", size))
			if i%4 == 0 {
				body = io.MultiReader(body) // sent in chunks
			}
			req, _ := http.NewRequest("PUT", fmt.Sprintf("http://%s%sk%d", r.addr, keyPrefix, i), body)
			resp, err := r.client.Do(req)
			if err != nil {
				t.Error(err)
				return
			}
			defer resp.Body.Close()
			if resp.StatusCode != 201 {
				t.Errorf("upload %d: %s", i, resp.Status)
			}
		})
	}
	waitFor(t, func() bool { n, _, _ := r.server.InFlight(); return n == uploads && r.clientWaits() })
	if held := r.server.gateway.Figures().BodyBytes; held > 12<<20 {
		t.Errorf("%d bytes are held", held)
	}
	close(release)
	wg.Wait()
	waitFor(t, func() bool { return r.server.gateway.Figures().BodyBytes == 0 })
}

// clientWaits reports whether a request waits for room.
func (r *rig) clientWaits() bool { return r.server.gateway.Figures().Queued > 0 }

// A download without room waits for it, and then answers with the value that the key has by then.
func TestDownloadWaits(t *testing.T) {
	const size = 4 << 20
	r := newRig(t, withResponseLimits(size, time.Hour))
	r.want(r.do("PUT", keyPrefix+"k", strings.Repeat("v", size)), 201)
	slow := r.dial()
	if err := slow.Conn.(*net.TCPConn).SetReadBuffer(16 << 10); err != nil { // otherwise the system buffers the whole answer
		t.Fatal(err)
	}
	slow.write(getK)
	waitFor(t, func() bool { return r.server.gateway.Figures().AnswerBytes == size })
	second := r.dial().write(getK)
	waitFor(t, r.clientWaits)
	r.want(r.do("HEAD", keyPrefix+"k", ""), 200)
	r.want(r.do("PUT", keyPrefix+"k", strings.Repeat("w", size)), 204)
	_ = slow.Close()
	if a := second.answer("GET"); a.status != 200 || a.body != strings.Repeat("w", size) {
		t.Errorf("%d, %d bytes: %.100s", a.status, len(a.body), a.body)
	}
	waitFor(t, func() bool { return r.server.gateway.Figures().AnswerBytes == 0 })
}

// withResponseLimits sets the bytes of responses of one address, and when its readers count as stalled.
func withResponseLimits(bytes int64, stallTime time.Duration) func(*Options) {
	return func(o *Options) {
		o.Gateway = gateway.New(gateway.Options{Data: o.Data, Limits: gateway.Limits{AnswerBytesPerClient: bytes, StallTime: stallTime}})
	}
}

// A download that has stalled is ended when another one needs its room, over either protocol.
func TestStalledDownloadGivesWay(t *testing.T) {
	const size = 4 << 20
	for _, http2 := range []bool{false, true} {
		server, config := testTLS(t)
		r := newRig(t, withResponseLimits(size, 300*time.Millisecond), func(o *Options) { o.TLS = server })
		narrow := !http2 // the first connection; HTTP/2 has the window of its stream
		transport := &http.Transport{
			TLSClientConfig: config, ForceAttemptHTTP2: http2, HTTP2: &http.HTTP2Config{MaxReceiveBufferPerStream: 64 << 10},
			DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
				c, err := new(net.Dialer).DialContext(ctx, network, address)
				if err == nil && narrow {
					narrow = false
					err = c.(*net.TCPConn).SetReadBuffer(16 << 10) // otherwise the system buffers the whole response
				}
				return c, err
			},
		}
		send := func(method string, body io.Reader) *http.Response {
			req, err := http.NewRequest(method, "https://"+r.addr+keyPrefix+"k", body)
			if err != nil {
				t.Fatal(err)
			}
			resp, err := transport.RoundTrip(req)
			if err != nil || resp.StatusCode/100 != 2 || (resp.ProtoMajor == 2) != http2 {
				t.Fatalf("%s: %+v, %v", method, resp, err)
			}
			return resp
		}
		_ = send("PUT", strings.NewReader(strings.Repeat("v", size))).Body.Close()
		stalled, healthy := send("GET", nil), send("GET", nil)
		if n, err := io.Copy(io.Discard, healthy.Body); n != size {
			t.Errorf("HTTP/2 %t: the second download has %d bytes: %v", http2, n, err)
		}
		if n, err := io.Copy(io.Discard, stalled.Body); err == nil {
			t.Errorf("HTTP/2 %t: the stalled download was kept, and has %d bytes", http2, n)
		}
		transport.CloseIdleConnections()
	}
}
