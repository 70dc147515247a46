package metrics

import (
	"net/http"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/quorate-db/quorate/kv"
)

// Request describes one HTTP request that was answered. It has the fields of
// httpd's RequestInfo, in their order.
type Request struct {
	Route    string // the pattern, "" where none matched
	Method   string
	Status   int
	Code     kv.Code    // of the problem, "" for a success
	Outcome  kv.Outcome // of the problem
	Duration time.Duration
	BytesIn  int64
	BytesOut int64
	Waited   bool // for a key to change, so its duration does not show how fast the node is
}

// requests counts HTTP requests.
type requests struct {
	table *table[requestKey, *request]
	codes *table[kv.Code, prometheus.Counter]

	seconds           *prometheus.HistogramVec
	bytesIn, bytesOut *prometheus.CounterVec
}

// requestKey has strings of the edge's tables and of net/http: looking it up
// copies nothing.
type requestKey struct {
	route, method string
	class         int // status / 100
}

// request holds the children of one requestKey.
type request struct {
	seconds           prometheus.Observer
	bytesIn, bytesOut prometheus.Counter
}

func newRequests(r maker) *requests {
	q := &requests{
		seconds:  r.histogram("quorate_http_request_seconds", "Time from reading a request's header until its response was written.", requestBuckets(), "route", "method", "class"),
		bytesIn:  r.counter("quorate_http_request_bytes_total", "Bytes of request bodies that were read.", "route", "method"),
		bytesOut: r.counter("quorate_http_response_bytes_total", "Bytes of response bodies that were written.", "route", "method"),
	}
	problems := r.counter("quorate_http_problems_total", "Error responses, by code.", "code")
	q.codes = newTable(codesMax,
		func(c kv.Code) prometheus.Counter { return problems.WithLabelValues(string(c)) },
		func() prometheus.Counter { return problems.WithLabelValues(labelOther) }, nil)
	// Counters that alerts and panels use exist from the start. If a counter appeared with its
	// first event, rate() would miss that event.
	for _, c := range []kv.Code{
		kv.CodeUnavailable, kv.CodeTimeout, kv.CodeOutcomeUnknown, kv.CodeOverloaded, kv.CodeStorageFull, kv.CodeCorrupt, kv.CodeInternal,
		kv.CodeUnauthenticated, kv.CodeForbidden,
	} {
		q.codes.get(c)
	}
	q.table = newTable(requestsMax,
		q.resolve,
		func() *request { return q.resolve(requestKey{labelOther, labelOther, 0}) }, nil)
	return q
}

func (q *requests) resolve(k requestKey) *request {
	route, class := k.route, labelOther
	if route == "" {
		route = "none"
	}
	if k.class >= 1 && k.class <= 5 {
		class = strconv.Itoa(k.class) + "xx"
	}
	return &request{
		seconds:  q.seconds.WithLabelValues(route, k.method, class),
		bytesIn:  q.bytesIn.WithLabelValues(route, k.method),
		bytesOut: q.bytesOut.WithLabelValues(route, k.method),
	}
}

// methodOf returns a standard HTTP method, and "other" for anything else (M1).
func methodOf(method string) string {
	switch method {
	case http.MethodGet, http.MethodHead, http.MethodPut, http.MethodPost, http.MethodDelete,
		http.MethodPatch, http.MethodOptions:
		return method
	default:
		return labelOther
	}
}

// HTTPRequest counts an HTTP request by its route. Operation counts what it did to keys.
func (m *Metrics) HTTPRequest(r Request) {
	q := m.requests
	c := q.table.get(requestKey{r.Route, methodOf(r.Method), r.Status / 100})
	c.seconds.Observe(r.Duration.Seconds())
	c.bytesIn.Add(float64(r.BytesIn))
	c.bytesOut.Add(float64(r.BytesOut))
	if r.Code != "" {
		q.codes.get(r.Code).Inc()
	}
}
