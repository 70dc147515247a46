package httpd

import (
	"iter"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/quorate-db/quorate/kv"
)

// eventsPatience is how long a stream of server-sent events waits for a shard before it ends. The
// browser then connects again, and a load balancer may give it a node that is not cut off.
const eventsPatience = 5 * time.Second

// wantsEvents reports whether the client asks for server-sent events.
func (x *exchange) wantsEvents() bool {
	return strings.HasPrefix(x.r.Header.Get("Accept"), headerEvents[0])
}

// failAsEvent answers a watch of server-sent events that fails for a passing reason, and reports
// whether the request was one. EventSource gives up for good after any status but 200, and connects
// again after a stream that ends.
func (x *exchange) failAsEvent(p *problem) bool {
	if x.route != "/v1/watch" || x.method != http.MethodGet || !p.err.Retryable() || !x.wantsEvents() {
		return false
	}
	h := x.w.Header()
	h["Content-Type"], h["Cache-Control"], h["X-Content-Type-Options"] = headerEvents, headerNoStore, headerNoSniff
	b := strconv.AppendInt(append(x.buf[:0], "retry: "...), 1000*int64(max(p.seconds, 1)), 10)
	x.buf = append(x.appendErrorLine(append(b, "\ndata: "...), p), "\n\n"...)
	x.WriteHeader(http.StatusOK)
	x.writeBody(x.buf)
	return true
}

// withValidCursor holds back a watch's first answer until a second one shows that its cursor has not expired.
// Otherwise a browser would get 200 and the error, and connect again for ever.
func withValidCursor(answers iter.Seq2[kv.Changes, error]) iter.Seq2[kv.Changes, error] {
	return func(yield func(kv.Changes, error) bool) {
		var first kv.Changes
		n := 0
		for got, err := range answers {
			if n++; n == 1 && err == nil {
				first = got
			} else if n == 2 && err == nil && !yield(first, nil) || !yield(got, err) {
				return
			}
		}
	}
}

// appendErrorLine appends the last line of a watch that has failed, without its end.
func (x *exchange) appendErrorLine(b []byte, p *problem) []byte {
	return append(p.appendJSON(append(b, `{"type":"error","error":`...), x.id), '}')
}
