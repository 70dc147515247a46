// Package client is the Go client of Quorate. It uses the HTTP API, so everything it does can
// also be done with curl. It adds what is tedious to get right by hand:
//
//   - deadlines: every call has one, and the server learns how much of it is left;
//   - retries over several endpoints, each write under one random idempotency key, so that a
//     write that is sent twice is applied once;
//   - errors that state whether the write was applied (Error.Outcome), also when only an
//     earlier attempt may have been;
//   - locks that are renewed in the background, and that no write outlives (Lock);
//   - transactions that read, decide and write, and run again after a conflict (Transact);
//   - the nearest endpoints, and requests sent straight to a node that has the key;
//   - iterators over ranges.
//
// # Structure
//
// A call becomes a request (request.go). Client.do sends it (attempt.go): it picks an endpoint
// (endpoints.go, route.go), uses the transport (transport.go), and decides from the answer
// whether to try again. The transport knows nothing about retries, and the loop nothing about
// sockets. Concurrent gets and puts may share a request (combine.go).
//
// # Invariants
//
//  1. A write that may have been applied is sent again only under the same idempotency key.
//     Changes of the cluster have none, so only idempotent ones are sent again.
//  2. Once an attempt may have been applied, the call's outcome is "unknown" until the shard
//     itself gives a definite answer under the same key. An endpoint that refuses a later
//     attempt proves nothing about an earlier one.
//  3. No call outlives its deadline, whatever the endpoints do.
//  4. A connection to an address from the shard map carries no request before it has proved which
//     node it reaches (verify.go), except as Config.RouteToLeader describes.
//  5. A request names the client's cluster, so that a node of another one refuses it. While the given
//     endpoints name different clusters, no request is sent (onecluster.go).
package client
