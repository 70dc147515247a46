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
	r := newRig(t, func(o *Options) { o.Limits.AnswerBytesPerClient = size })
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
