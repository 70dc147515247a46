// Package peer carries messages between nodes: one port per node for the Raft
// messages of all shards, forwarded requests and snapshots. It knows frames,
// connections and deadlines, and nothing of Raft.
package peer

import (
	"context"
	"time"

	"github.com/quorate-db/quorate/kv"
)

// Method names what a request asks for. The numbers are part of the wire format.
type Method uint16

// The methods, grouped by the package that handles them.
const (
	// raftnode
	MethodAppendEntries Method = 1
	MethodRequestVote   Method = 2
	MethodPreVote       Method = 3
	MethodTimeoutNow    Method = 4
	MethodSnapshotChunk Method = 5
	MethodTerms         Method = 6 // read index, step 3: the current terms of these shards
	MethodReadIndex     Method = 7 // a follower asks its leader for an index
	MethodClock         Method = 8 // the node's wall clock

	// router
	MethodForwardRead    Method = 32
	MethodForwardPropose Method = 33
	MethodAttempt        Method = 34 // whether the node still runs an attempt at a transaction

	// router, with connections of their own: these requests wait for changes
	MethodTail Method = 48

	// placement
	MethodProbe  Method = 64 // the node's identity, its cluster, and whether it is blank
	MethodJoin   Method = 65
	MethodReport Method = 66
	MethodAdmin  Method = 67

	// Relay. Each class has a method that carries the requests of that class.
	MethodRelayBulk    Method = 30
	MethodRelayRaft    Method = 31
	MethodRelayData    Method = 47
	MethodRelayWatch   Method = 63
	MethodPing         Method = 94
	MethodRelayControl Method = 95

	// internal/server
	MethodAudit    Method = 96  // the newest entries of the audit log
	MethodDiskFull Method = 98  // the sender's disk is full
	MethodSlow     Method = 103 // the node's slow requests
	MethodProfile  Method = 105 // a profile of the Go runtime
	MethodMetrics  Method = 106 // the node's metrics as text
	MethodEtcdURL  Method = 110 // where the node serves a keyspace to etcd's clients; from level 3 on
	// 118 is in internal/diskspace.
)

// frameOverheadMax is what a frame adds to its payload, with room to grow.
const frameOverheadMax = 64

// PayloadBytesMax bounds a request and an answer. Send refuses a larger request
// with kv.CodeTooLarge; a larger answer becomes that error with an unknown outcome.
const PayloadBytesMax = kv.FrameBytesMax - frameOverheadMax

// Class selects the connection to a peer that carries a method, so that large transfers do not
// delay heartbeats.
type Class uint8

const (
	ClassRaft Class = iota
	ClassData
	ClassControl
	ClassBulk
	ClassWatch
	classCount
)

// String returns the name that logs and metrics use.
func (c Class) String() string {
	switch c {
	case ClassRaft:
		return "raft"
	case ClassData:
		return "data"
	case ClassControl:
		return "control"
	case ClassBulk:
		return "bulk"
	case ClassWatch:
		return "watch"
	default:
		return "unknown"
	}
}

// ClassOf returns the class of a method.
func ClassOf(m Method) Class {
	switch {
	case m == MethodSnapshotChunk, m == MethodRelayBulk:
		return ClassBulk
	case m < 32:
		return ClassRaft
	case m < 48:
		return ClassData
	case m < 64:
		return ClassWatch
	default:
		return ClassControl
	}
}

// OpenTo reports whether a method may be called by a node that is not (yet) a
// member of this cluster.
func OpenTo(m Method) bool { return m == MethodProbe || m == MethodJoin }

// Handler serves one request. It runs on the goroutine that reads the connection, in the order
// of arrival within a class, and must not block: work that may wait goes to a queue or
// goroutine that the handler's owner bounds. It must call reply exactly once, from any
// goroutine; err is sent as a kv.Error. The handler owns req.
type Handler func(from kv.NodeID, req []byte, reply func(resp []byte, err error))

// Mesh carries requests and their answers between nodes. It promises little: a request may be
// lost, late or overtaken, and then done gets an error although the peer may have acted. But a
// request arrives at most once: anything that may have been written to a connection is never
// sent again. Forwarded writes rely on that: of two copies, one could be refused as not applied
// and the other applied. (Raft's own messages tolerate duplicates, and the simulator duplicates
// them.)
type Mesh interface {
	// Self is this node.
	Self() kv.NodeID

	// Handle registers the handler of a method; all of it before Start.
	Handle(m Method, h Handler)

	// Send asks a peer and never blocks. The mesh owns req until done is called;
	// done is called exactly once, on a goroutine of the mesh or of the caller, and
	// must not block. Failures: kv.CodeUnavailable (outcome not-applied) if the
	// request certainly never left; kv.CodeOutcomeUnknown if it may have arrived
	// and no answer came by the deadline or the connection broke; otherwise the
	// handler's own error.
	Send(to kv.NodeID, m Method, req []byte, deadline time.Time, done func(resp []byte, err error))

	// Dial calls the node that listens at an address, for methods that are OpenTo unverified
	// nodes. It returns the id of the node that answered.
	Dial(ctx context.Context, address string, m Method, req []byte) (kv.NodeID, []byte, error)

	// OnUnreachable registers a callback for the moment when a peer's host
	// actively refuses connections or resets one: its process is gone, though it
	// may be back at once. Called without blocking, at most once per event.
	OnUnreachable(func(kv.NodeID))
}

// Call is Send for callers that wait. The context must have a deadline; without
// one, kv.RequestTimeoutMax applies.
func Call(ctx context.Context, m Mesh, to kv.NodeID, method Method, req []byte) ([]byte, error) {
	deadline, ok := ctx.Deadline()
	if !ok {
		deadline = time.Now().Add(kv.RequestTimeoutMax)
	}
	type answer struct {
		resp []byte
		err  error
	}
	ch := make(chan answer, 1)
	m.Send(to, method, req, deadline, func(resp []byte, err error) { ch <- answer{resp, err} })
	select {
	case a := <-ch:
		return a.resp, a.err
	case <-ctx.Done():
		return nil, kv.Errorf(kv.CodeOutcomeUnknown, kv.OutcomeUnknown, "call to node %s: %w", to, ctx.Err())
	}
}
