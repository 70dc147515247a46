package httpd

import (
	"net/http"
	"slices"
	"strings"

	"github.com/quorate-db/quorate/internal/gateway"
)

// The headers that a page of another origin may send, and those that it may read.
var (
	headerAllowHeaders = []string{"Accept, Accept-Language, Authorization, B3, Baggage, Cache-Control, Content-Digest, " +
		"Content-Language, Content-MD5, Content-Type, Digest, Idempotency-Key, If-Match, If-Modified-Since, If-None-Match, " +
		"Last-Event-ID, Pragma, Priority, Quorate-Challenge, Quorate-Cluster, Quorate-Expect-Cluster, Quorate-Explain, " +
		"Quorate-Fence, Quorate-Timeout, Quorate-Waited, Repr-Digest, Sentry-Trace, Traceparent, Tracestate, " +
		"X-Correlation-Id, X-Request-Id, X-Requested-With"}
	headerExposeHeaders = []string{"Date, ETag, Link, Quorate-Cluster, Quorate-Consistency, Quorate-Consistency-Asked, Quorate-Deleted, Quorate-Expires, " +
		"Quorate-Lease, Quorate-Proof, Quorate-Replayed, Quorate-Request-Id, " +
		"Quorate-Revision, Quorate-Served-By, Quorate-Shard, Quorate-Version, Retry-After, Server-Timing"}
	headerMaxAge     = []string{"600"}
	headerVaryOrigin = []string{"Origin"}
)

// diagnosticPaths need only a token, but show nodes and the requests of other clients.
var diagnosticPaths = []string{"/v1/hot", "/v1/slow"}

// forApplications reports whether the pages of Options.AllowedOrigins may call the method: it
// neither shows nor changes the cluster's nodes, shards, settings or tokens.
func (m *method) forApplications() bool {
	return m.needs == gateway.NeedKeys || m.needs == gateway.NeedToken || m.needs == gateway.NeedNothing
}

// allowCrossOrigin reports whether a page of another origin sent the request and may call the method, which is
// nil if the route has none. If so, it lets the page read the response (CORS). The console of another
// node may call every method, because it continues here when its own node is down.
func (x *exchange) allowCrossOrigin(m *method) bool {
	origin := x.r.Header["Origin"]
	if len(origin) != 1 || origin[0] == x.s.origins.scheme+x.r.Host {
		return false
	}
	allowed := m != nil && m.forApplications() && !slices.Contains(diagnosticPaths, x.r.URL.Path) &&
		slices.Contains(x.s.opts.AllowedOrigins, origin[0])
	if !allowed && !x.s.origins.ownsOrigin(x.r.Context(), origin[0], x.s.opts.Cluster) {
		return false
	}
	h := x.w.Header()
	h["Access-Control-Allow-Origin"] = origin
	h["Access-Control-Expose-Headers"] = headerExposeHeaders
	h["Timing-Allow-Origin"] = origin
	h["Vary"] = headerVaryOrigin
	return true
}

// preflight answers a browser that asks which requests a page may send, and reports whether there
// are any. The question comes without a token.
func (x *exchange) preflight(e *endpoint) bool {
	var methods []string
	for name := range strings.SplitSeq(e.allow, ", ") {
		if x.allowCrossOrigin(e.find(name)) {
			methods = append(methods, name)
		}
	}
	if len(methods) == 0 {
		return false
	}
	h := x.w.Header()
	h["Access-Control-Allow-Methods"] = []string{strings.Join(methods, ", ")}
	h["Access-Control-Allow-Headers"] = headerAllowHeaders
	h["Access-Control-Max-Age"] = headerMaxAge
	x.WriteHeader(http.StatusNoContent)
	return true
}
