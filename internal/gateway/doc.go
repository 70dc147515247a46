// Package gateway decides about the requests of clients, whatever their protocol: who may do what,
// how much a node takes on, and how long a request waits. An edge, such as package httpd, parses a
// request, calls the gateway, and writes the response. The gateway never calls an edge.
//
// A node has one Gateway for all of its ports, so a client has one share of its limits.
//
// # The way of a request
//
//	Gateway.Admit, Leave   once for each connection
//	Gateway.Begin          the edge knows what kind of request it is
//	Request.Admit          a place among the requests in flight; the token and its rate
//	Request.Start          the deadline
//	Request.HoldBody       before each part of the body is read
//	Request.Read, Txn, …   a turn in the admission queue, then the data plane
//	Request.End            after the response: releases all that the request holds, and counts it
//
// # Invariants
//
//  1. Every request has a deadline and a place in the budget of its class. A flood of one class does
//     not lock the others out, and one client address has only a share of each budget. A request
//     that waits for a shard counts at that shard instead.
//  2. Keys are reached through the methods of Request alone. Each asks the policy about the very
//     arguments that it hands on, so no edge can forget to ask. What is denied was not begun, and the
//     refusal says nothing of what is stored or where. The exceptions have Unchecked in their names.
//  3. A request that does not say what it needs is denied.
//  4. Errors are *kv.Error, or wrap one.
//
// # The order of waits
//
// A request may wait for a turn in the admission queue, for its client's pace, and for bytes. Each wait
// comes before the work that it limits, so there are two orders:
//
//	large upload   turn, pace, bytes of bodies    reading the body is already work
//	large read     bytes of answers, pace, turn   the value needs room before it is fetched
//
// They do not deadlock:
//
//   - The pace is never held. Its credit returns with time, whatever other requests do.
//   - Bodies and answers have separate budgets. An upload that has a turn never waits for the bytes
//     of a read that waits for a turn.
//   - A read gives up its turn and its answers before it waits for room; see awaitResponse.
//   - A small body is read before its turn, so an upload may wait for bytes whose holder waits for a
//     turn. The queue breaks that cycle: a turn stops counting after two epochs (its invariant 3).
//
// # Files
//
//	gateway.go, limits.go     the Gateway, its options and figures
//	request.go, deadline.go   the life of a request
//	timing.go                 where its time goes; slow requests
//	access.go                 tokens and permissions
//	read.go, scan.go          reads of keys and of ranges
//	watch.go, watchroom.go    changes, and reads that wait for one
//	write.go, fence.go        writes, request ids, writes under a lock
//	connections.go            connections and client addresses
//	budgets.go                the node's budgets and each client's shares; see package limit
//	slots.go                  requests in flight
//	queue.go                  requests that wait while the node is saturated; see package admission
//	early.go                  the same, before a request is parsed
//	turn.go                   the way into the admission queue
//	park.go                   requests that wait for a shard
//	lines.go                  requests that wait before they are read
//	keyspace*.go              keyspaces and their leases
//	hold.go                   bytes of bodies and responses in memory
//	room.go, outbox.go        responses that wait for their clients, and clients that have stalled
//	pace.go, large.go         bytes per second of a client; activity.go says when they are limited
package gateway
