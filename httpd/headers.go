package httpd

import (
	"net/http"

	"github.com/quorate-db/quorate/internal/gateway"
)

// keyRoute is the route of requests for one key.
const keyRoute = keyPrefix + "{key}"

// checkHeaders refuses a request that carries a condition which its route would not evaluate
// (invariant 3). It refuses by default, so a new route cannot drop a condition by omission.
//
// Reads accept Quorate-Fence and Idempotency-Key, which restrict only writes, so that a client can
// send them with every request. They also accept If-None-Match, which only saves a transfer.
func (x *exchange) checkHeaders(e *endpoint, m *method) error {
	has := func(name string) bool { return len(x.r.Header[name]) > 0 }
	read := m.name == http.MethodGet
	if e.route != keyRoute {
		if has("If-Match") && (read || e.route != "/v1/config") {
			return unconditional("If-Match", e.route)
		}
		if has("If-None-Match") && !read {
			return unconditional("If-None-Match", e.route)
		}
	}
	switch {
	case read:
		return nil
	case has(headerFence) && m.needs != gateway.NeedKeys:
		return invalid(headerFence + ": only writes of keys can depend on a lock")
	case has("Idempotency-Key") && m.needs != gateway.NeedKeys:
		return invalid("Idempotency-Key: changes of the cluster take none; look at /v1/operations before you repeat one")
	case has("If-Unmodified-Since") && !has("If-Match"): // RFC 9110 §13.1.4: If-Match replaces it
		return invalid("If-Unmodified-Since: keys have versions, not dates: send the key's ETag as If-Match")
	case has("Content-Range"):
		return invalid("a part of a value cannot be put (Content-Range)")
	case x.r.ContentLength == 0:
		return x.checkDigests(nil) // readBody checks all other bodies
	}
	return nil
}

// unconditional returns the refusal of a condition in a header, with the route's own way to state one.
func unconditional(header, route string) *problem {
	detail := header + ": this route takes no condition in a header"
	switch route {
	case "/v1/txn", "/v1/batch":
		detail += ": give an operation if_match or if_absent"
	case "/v1/config":
		detail = header + ": of this route, only PUT and PATCH take a condition, and only If-Match"
	}
	return invalid(detail)
}
