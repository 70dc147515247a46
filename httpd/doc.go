// Package httpd is the HTTP edge: it parses requests, calls the node's gateway, and writes the
// responses. The gateway (internal/gateway) decides who may do what, and how much. httpd knows nothing
// of shards or Raft, and is the only importer of gorilla/mux.
//
// # The way of a request
//
//	h1 (plain requests for keys) or net/http (everything else)
//	  → Server.ServeHTTP (exchange from a pool)
//	  → mux (which route) → endpoint (method; the gateway admits the request)
//	  → handler (query, headers, body within its limits)
//	  → gateway (may the caller do this) → Data; or Cluster, Admin
//	  → response, or one problem+json for every error
//
// Package h1 serves a connection until it reads a request that is not plain, and then
// hands the connection to net/http for good. A test compares the answers of both.
//
// The files of the web console (package console) are served beside the routes of the API.
//
// # Invariants
//
//  1. Limits come before parsing. A body that declares too much is refused
//     unread, one that turns out too large is cut off, and what is held of all
//     bodies together has a budget.
//  2. Every request that has a route is admitted by the gateway, which gives it a
//     deadline and a place in the budget of the route's class.
//  3. Nothing that is misspelt is ignored: an unknown query parameter, JSON
//     field or duplicate of either is an error, and nothing was applied. So is
//     a condition in a header that the route does not evaluate.
//  4. A key or value passes unchanged or not at all: paths are not cleaned,
//     JSON that is not exact UTF-8 is refused, bytes travel as base64.
//  5. Every error is RFC 9457 problem+json with code, outcome and retryable;
//     one table (problemTable) has its status, and it is total.
//  6. Conditions of writes are guards that the shard evaluates, never a read
//     followed by a write.
//  7. With Options.Access, every route says what it needs, and one that says nothing
//     is closed. Keys are reached through the gateway alone, so no handler can forget to
//     ask the policy.
//
// What net/http itself refuses before there is a request (malformed request
// lines, bad percent-encoding, headers over the limit) is answered by it in
// plain text with 400, 431 or 505: nothing was applied.
//
// # Files
//
//	the server      server.go, seams.go (what it needs of a node), routes.go, exchange.go (one request)
//	who may ask     admission.go (connections), access.go (tokens), origin.go and cors.go (browsers)
//	requests        query.go, spans.go, body.go, digest.go, jsonin.go, jsonops.go
//	their headers   headers.go, conditions.go, fence.go, requestid.go
//	responses       problem.go (errors), jsonout.go, sse.go (server-sent events)
//	one key         keys.go
//	many keys       scan.go, multiget.go, deleterange.go, batch.go, txn.go, terraform.go
//	changes         watch.go
//	cursors         cursor.go, clusterid.go (of another cluster)
//	the cluster     admin.go, shards.go, operations.go, check.go, config.go, settings.go
//	keyspaces       keyspaces.go, leases.go, load.go; rules.go (placement rules)
//	slowness        slow.go (request ids, Server-Timing, slow requests), debug.go (profiles)
//	security        tokens.go, audit.go
//	the node        info.go (probes, metrics, OpenAPI), limits.go, ui.go (the console)
package httpd
