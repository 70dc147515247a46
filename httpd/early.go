package httpd

import (
	"net/http"
	"strings"
	"time"

	"github.com/quorate-db/quorate/internal/access"
	"github.com/quorate-db/quorate/internal/gateway"
	"github.com/quorate-db/quorate/internal/timing"
	"github.com/quorate-db/quorate/kv"
)

// Under a flood, a node spends much of its time on refusals. So a small request for keys that is likely to be
// refused waits for its turn before it is routed, and its refusal takes a short way. Other requests wait
// once they are parsed, when more is known about them.

// earlyRoute returns the endpoint of a request that may wait early, nil for any other.
func (s *Server) earlyRoute(r *http.Request) *endpoint {
	switch {
	case r.ContentLength < 0, r.ContentLength >= gateway.BodyBytesFirst, r.Header["Origin"] != nil:
		return nil
	case !strings.HasPrefix(r.URL.Path, keyPrefix):
		return s.early[r.URL.Path]
	case r.Method == http.MethodPost && strings.Contains(r.URL.RawQuery, "touch"): // it renews a lock
		return nil
	}
	return s.early[keyPrefix]
}

// waitEarly lets a request wait for its turn if it may do so early. It reports false if it has refused it.
func (s *Server) waitEarly(w http.ResponseWriter, r *http.Request, started time.Time) (turn gateway.Turn, ok bool) {
	e := s.earlyRoute(r)
	if e == nil || e.find(r.Method) == nil {
		return turn, true
	}
	early := gateway.Early{Op: e.find(r.Method).op, Bytes: r.ContentLength, Started: started}
	if key, isKey := strings.CutPrefix(r.URL.Path, keyPrefix); isKey {
		early.Key = key
	} else if r.URL.RawQuery != "" {
		query := r.URL.Query()
		early.Key = query.Get("prefix") + query.Get("start")
	}
	early.Place, _ = r.Context().Value(placeKey{}).(*gateway.Place)
	early.Token, _, _ = access.FromHeader(r.Header["Authorization"])
	if values := r.Header["Quorate-Timeout"]; len(values) > 0 {
		early.Timeout, _ = time.ParseDuration(values[0]) // a wrong one is reported later
	}
	turn, err := s.gateway.WaitEarly(r.Context(), &early)
	if err != nil {
		s.refuseEarly(w, r, e, started, err)
	}
	return turn, err == nil
}

// refuseEarly writes the response that exchange.fail would.
func (s *Server) refuseEarly(w http.ResponseWriter, r *http.Request, e *endpoint, started time.Time, err *kv.Error) {
	x := s.pool.Get().(*exchange)
	defer s.pool.Put(x)
	id, p := timing.NewID(), problem{err: err}
	x.buf = p.appendJSON(x.buf[:0], id)
	s.setCommonHeaders(w.Header(), id)
	setProblemHeaders(w.Header(), http.StatusTooManyRequests, x.buf)
	w.WriteHeader(http.StatusTooManyRequests)
	n, _ := w.Write(x.buf) // an error means that the client is gone
	x.buf = x.buf[:0]
	if f := s.opts.Hooks.Request; f != nil {
		f(RequestInfo{
			Route: e.route, Method: r.Method, Status: http.StatusTooManyRequests, Code: err.Code, Outcome: err.Outcome,
			Duration: time.Since(started), BytesOut: int64(n),
		})
	}
}
