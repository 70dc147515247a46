package httpd

import (
	"context"
	"net/http"
	"runtime/debug"
	"strconv"
	"strings"
	"time"

	"github.com/gorilla/mux"

	"github.com/quorate-db/quorate/internal/gateway"
	"github.com/quorate-db/quorate/internal/timing"
	"github.com/quorate-db/quorate/kv"
)

// Header values that never change, shared by all responses: net/http does not
// write into them.
var (
	headerProblem    = []string{"application/problem+json"}
	headerJSON       = []string{"application/json"}
	headerNDJSON     = []string{"application/x-ndjson"}
	headerEvents     = []string{"text/event-stream"}
	headerOctets     = []string{"application/octet-stream"}
	headerNoStore    = []string{"no-store"}
	headerNoSniff    = []string{"nosniff"}
	headerSandbox    = []string{"sandbox"}
	headerRetryAfter = []string{"1"}
	headerClose      = []string{"close"}
	headerTrue       = []string{"true"}
	headerZero       = []string{"0"}
	headerOne        = []string{"1"}
)

// exchange is one request and its response while they are handled. It comes
// from a pool: nothing may keep it, or its buf, after the handler returned.
type exchange struct {
	s      *Server
	w      http.ResponseWriter
	r      *http.Request
	gate   gateway.Request // the only way to keys, and the request's deadline
	early  gateway.Turn
	method string
	route  string
	id     string // of the request

	match mux.RouteMatch
	query query
	buf   []byte // scratch for what is written

	explain  bool   // the response gets Server-Timing
	readOnly bool   // a POST that changes nothing
	target   string // for the audit log

	success int // the status of a JSON answer; 0 = 200
	status  int // 0 = nothing written yet
	code    kv.Code
	outcome kv.Outcome
	usage
}

// ctx returns a context with the request's deadline. Reading a body may replace it.
func (x *exchange) ctx() context.Context { return x.gate.Context() }

// usage is what metrics record of a request beside its result.
type usage struct {
	bytesIn  int64
	bytesOut int64
}

// bufBytesKept bounds the scratch buffer that goes back to the pool.
const bufBytesKept = 64 << 10

// ServeHTTP answers one request.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	started := time.Now()
	var turn gateway.Turn
	if s.gateway.Crowded() {
		var ok bool
		if turn, ok = s.waitEarly(w, r, started); !ok {
			return
		}
	}
	x := s.pool.Get().(*exchange)
	x.early = turn
	x.w, x.r, x.method, x.id = w, r, r.Method, timing.NewID()
	defer s.finish(x, started)
	s.setCommonHeaders(w.Header(), x.id)
	if e := endpointOf(x); e != nil {
		x.route = e.route
		e.serve(x, started)
		return
	}
	x.fail(refusal(codeNoRoute, "no route matches this path: keys are below /v1/kv/, and GET /openapi.json describes all routes"))
}

// endpointOf returns the endpoint for a request's path, nil if there is none.
func endpointOf(x *exchange) *endpoint {
	s, path := x.s, x.r.URL.Path
	if strings.HasPrefix(path, keyPrefix) {
		path = keyPrefix
	}
	if e := s.early[path]; e != nil { // mux would run regular expressions
		return e
	}
	// mux only finds the route. Its own ServeHTTP would copy the request twice to
	// hang route and variables on its context.
	if s.mux.Match(x.r, &x.match) {
		if e, ok := x.match.Handler.(*endpoint); ok {
			return e
		}
	}
	return s.pages[path]
}

// setCommonHeaders sets the headers of every response.
func (s *Server) setCommonHeaders(h http.Header, requestID string) {
	h[headerRequestID] = []string{requestID}
	h["Cross-Origin-Resource-Policy"] = headerSameOrigin
	if cluster := s.clusterHeader(); cluster != nil {
		h[headerCluster] = cluster
	}
}

// finish recovers a handler's panic, reports the request and recycles x.
func (s *Server) finish(x *exchange, started time.Time) {
	if v := recover(); v != nil {
		if v != http.ErrAbortHandler {
			s.log.Error("panic in handler", "request_id", x.id, "route", x.route, "panic", v, "stack", string(debug.Stack()))
		}
		if v == http.ErrAbortHandler || x.status != 0 {
			x.status = max(x.status, http.StatusInternalServerError)
			defer panic(http.ErrAbortHandler) // the response cannot be finished
		} else {
			x.fail(&kv.Error{Code: kv.CodeInternal, Outcome: kv.OutcomeUnknown, Detail: "see the log of this node"})
		}
	}
	x.early.End(false)
	ended := x.gate.End(x.code, x.outcome)
	if f := s.opts.Hooks.Request; f != nil {
		f(RequestInfo{
			Route: x.route, Method: x.method, Status: x.status, Code: x.code, Outcome: x.outcome,
			Duration: time.Since(started), BytesIn: x.bytesIn, BytesOut: x.bytesOut, Waited: ended.Waited,
		})
	}
	if f := s.opts.Hooks.Audit; f != nil && ended.Audit {
		f(x.audit(ended.Token))
	}
	if x.status >= http.StatusBadRequest && len(x.w.Header()["Connection"]) > 0 {
		x.drainBody()
	}
	vars, buf, params := x.match.Vars, x.buf, x.query.params
	clear(vars)
	clear(params)
	if cap(buf) > bufBytesKept {
		buf = nil
	}
	*x = exchange{s: s, buf: buf[:0], match: mux.RouteMatch{Vars: vars}, gate: x.gate, query: query{params: params[:0]}}
	s.pool.Put(x)
}

// Header, WriteHeader, Write and Unwrap make an exchange the ResponseWriter of
// handlers that are not ours (metrics).

// Header returns the response's headers.
func (x *exchange) Header() http.Header { return x.w.Header() }

// WriteHeader sends the status; only the first call counts.
func (x *exchange) WriteHeader(status int) {
	if x.status == 0 {
		x.status = status
		if x.explain {
			x.setServerTiming()
		}
		x.w.WriteHeader(status)
	}
}

// Write sends a part of the body.
func (x *exchange) Write(b []byte) (int, error) { return x.send(b, nil) }

// send sends a part of the body, and then calls flush unless that is nil.
func (x *exchange) send(b []byte, flush func() error) (int, error) {
	if x.status == 0 {
		x.WriteHeader(http.StatusOK)
	}
	var abort func()
	if w := x.w; x.r.ProtoMajor == 2 { // the connection has other streams, which may be well
		abort = func() { _ = http.NewResponseController(w).SetWriteDeadline(time.Unix(1, 0)) }
	}
	n, err := x.gate.Send(x.w, b, flush, abort)
	x.bytesOut += int64(n)
	return n, err
}

// Unwrap returns the underlying writer, for http.ResponseController.
func (x *exchange) Unwrap() http.ResponseWriter { return x.w }

// writeBody writes the body of a response whose header is sent. An error means
// that the client is gone.
func (x *exchange) writeBody(b []byte) {
	if x.method == http.MethodHead {
		return
	}
	if _, err := x.Write(b); err != nil && x.outcome == kv.OutcomeNone {
		x.s.log.Debug("response not delivered", "request_id", x.id, "route", x.route, "error", err)
	}
}

// replyJSON answers 200, or the success that was set, with an encoded document.
func (x *exchange) replyJSON(b []byte) {
	h := x.w.Header()
	h["Content-Type"] = headerJSON
	h["Cache-Control"] = headerNoStore
	h["X-Content-Type-Options"] = headerNoSniff
	h["Content-Length"] = []string{strconv.Itoa(len(b))}
	x.WriteHeader(max(x.success, http.StatusOK))
	x.writeBody(b)
}
