// Package etcdapi serves one keyspace through etcd's v3 API: gRPC and the JSON routes on one port.
// It reaches keys only through package gateway. Clients see the keys without the keyspace's prefix.
//
// # Invariants
//
//  1. Errors are those of etcd's package rpctypes wherever it has one, because clients compare texts.
//  2. A write that may have been applied never fails with an error that says it was not.
//  3. A watch gets each change once, by revision. A progress notification never names a revision
//     of which a change is still to come, because clients resume from it.
//  4. No read is answered from a state older than a response or an event that the port has sent.
//  5. A stream of watches that requires no leader outlasts the loss of the majority.
//
// # Files
//
//	port.go                connections, and which protocol each speaks
//	server.go, service.go  gRPC, and the line in which requests wait
//	json.go                the same methods as JSON
//	call.go, errors.go     the life of a request, and its errors
//	shard.go               reads and writes in the terms of package kv
//	leader.go, shown.go    whether there is a leader; what clients have seen
//	range.go, readonly.go  Range, RangeStream, and transactions that only read
//	check.go, txn.go       writes: their validation, translation and responses
//	watch.go, events.go    a stream of watches, and its events
//	feed.go, watchindex.go the changes of the keyspace, and which watches they concern
//	lease.go, lock.go      leases; the services Lock and Election
//	cluster.go             members, status and authentication
//	health.go, metrics.go  probes, and etcd's metrics
package etcdapi
