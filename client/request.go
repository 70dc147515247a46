package client

import (
	"math/rand/v2"
	"net/http"
	"time"

	"github.com/quorate-db/quorate/kv"
)

// request is a call on its way to becoming HTTP. It is the same for all
// attempts, as the server compares repeated requests by their content.
type request struct {
	method string
	target string // path and query, encoded
	body   []byte
	read   bool          // does not write: may be repeated at will
	wait   time.Duration // how long the server may wait before it begins

	contentType    string
	accept         string
	idempotencyKey string
	fence          string

	// control requests are for the control plane, which knows no idempotency keys;
	// twice: to do it again changes nothing.
	control bool
	twice   bool

	// route: key names the shard whose leader is to be asked, if the client routes.
	route bool
	key   string

	addressing
	preconditions

	// slow requests take seconds at a healthy node, so one attempt gets all the time of the call.
	slow bool

	// urgent requests are retried within the context's deadline even at a single endpoint, which may
	// be a load balancer with one node that hangs. They wait neither for a connection nor for a key.
	urgent bool

	// parts, if set, reads a successful answer to several calls, and returns the failure of one. Such a
	// request is sent again only while it is in doubt: otherwise the calls do better alone.
	parts func(*response) *Error

	// batch, if set, collects the results of a batch over its attempts.
	batch *batchProgress

	// pinned requests are about the endpoint itself: they go to it and nowhere else.
	pinned *endpoint
}

// addressing is the part of a request that Client.address sets.
type addressing struct {
	bearer  string // the Authorization header
	cluster string // the only one that may serve it; "" = any
}

// preconditions is the part of a request that require sets.
type preconditions struct{ ifMatch, ifNoneMatch string }

// repeatable reports whether the request may be sent again after an attempt
// that may have been applied (invariant 1).
func (r *request) repeatable() bool { return r.read || r.twice || r.idempotencyKey != "" }

// inLine reports whether the request is a put that waits for its key. All its attempts share one wait.
func (r *request) inLine() bool { return r.wait > 0 && r.ifNoneMatch != "" }

// failure returns the error in an answer, nil if it is a success.
func (r *request) failure(resp *response) *Error {
	switch {
	case !resp.ok():
		return decodeProblem(resp.status, resp.body, r.read)
	case r.batch != nil:
		return r.batch.merge(resp)
	case r.parts != nil:
		return r.parts(resp)
	}
	return nil
}

// response is an answer, read whole. Header fields that no caller looks at are
// not kept.
type response struct {
	status      int
	body        []byte
	contentType string
	version     kv.Version // Quorate-Version, else ETag
	expires     string
	shard       kv.ShardID
	servedBy    string
	cluster     string
	requestID   string
	timing      string // Server-Timing
	consistency kv.Consistency
	deleted     int // Quorate-Deleted
	revision    int64
	lease       int64
	replayed    bool
	resent      bool // the write was sent before on another connection, and may have been applied
	retryAfter  time.Duration
}

// ok reports whether the answer is a success. Redirects are not: a server sends them only on
// request.
func (r *response) ok() bool {
	return r.status >= 200 && r.status < 300 || r.status == http.StatusNotModified
}

// newIdempotencyKey returns 128 random bits in hexadecimal. The key must be unique, not secret.
func newIdempotencyKey() string {
	const digits = "0123456789abcdef"
	var b [32]byte
	for i := 0; i < len(b); i += 16 {
		bits := rand.Uint64()
		for j := range 16 {
			b[i+j] = digits[bits&15]
			bits >>= 4
		}
	}
	return string(b[:])
}
