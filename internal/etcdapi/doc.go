// Package etcdapi serves one keyspace through etcd's v3 API: gRPC and the JSON routes on one port.
// It reaches keys only through package gateway. Clients see the keys without the keyspace's prefix.
//
// # Invariants
//
//  1. Errors are those of etcd's package rpctypes wherever it has one, because clients compare texts.
//  2. A write that may have been applied never fails with an error that says it was not.
//  3. A watch gets each change once, by revision. A progress notification never names a revision
//     of which a change is still to come, because clients resume from it.
//
// # Files
//
//	port.go              connections, and which protocol each speaks
//	server.go, json.go   gRPC and JSON
//	call.go, errors.go   the life of a request, and its errors
//	shard.go             reads and writes in the terms of package kv
//	range.go, counts.go  Range and RangeStream
//	check.go, txn.go     writes: their validation, translation and responses
//	watch.go, lease.go   the services of those names
//	cluster.go           members, status and authentication
package etcdapi
