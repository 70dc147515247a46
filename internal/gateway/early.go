package gateway

import (
	"context"
	"math/rand/v2"
	"net"
	"time"

	"github.com/quorate-db/quorate/internal/admission"
	"github.com/quorate-db/quorate/kv"
)

// Early is what an edge can tell of a small request for keys at almost no cost.
type Early struct {
	Caller
	Op      kv.ClientOp
	Key     string // the first one, if the request's head names it
	Bytes   int64  // of the body
	Started time.Time
	Timeout time.Duration // 0 if the client has chosen none
}

// Crowded reports whether requests of this node's clients wait for their turn.
func (g *Gateway) Crowded() bool { return g.opts.Queue.Crowded() }

// saturatedFrom is the delay of the scheduler from which a node no longer reads the bodies of refused requests.
const saturatedFrom = 50 * time.Millisecond

// CPUSaturated reports whether the node is so short of CPU time that it should not read the bodies of refused requests.
func (g *Gateway) CPUSaturated() bool { return g.opts.Queue.Delay() > saturatedFrom }

// Abandoned reports whether a saturated node should spend no time on a new connection, because its client has
// closed it already. That counts as a request whose client has left.
func (g *Gateway) Abandoned(conn net.Conn) bool {
	if !g.CPUSaturated() || !closedByClient(conn) {
		return false
	}
	g.opts.Queue.NoteAbandoned()
	return true
}

// refusalsPerSample is for how many refusals the gateway takes a closer look at one.
const refusalsPerSample = 8

// newFor is how long a connection counts as new. Its first request then shares the turn of its handshake: after
// a second wait its client would be gone, and the handshake wasted.
const newFor = 2 * admission.WaitFirst

// WaitEarly lets a request wait before the edge has parsed it. ctx ends when the client has left. The edge
// passes the turn to Begin, and calls End in any case.
//
// A refusal here counts as an operation, but does not go into the slow log. So after a success on its connection,
// a sample of the requests waits later instead. So do all whose head names no key, because they may be renewals.
func (g *Gateway) WaitEarly(ctx context.Context, e *Early) (t Turn, refusal *kv.Error) {
	key := []byte(e.Key)
	if p := e.Place; p == nil || p.reserved || g.large.size(key) > 0 {
		return t, nil
	}
	sampled := rand.N(refusalsPerSample) == 0
	if e.Place.served.Load() && (sampled || len(key) == 0) {
		return t, nil
	}
	req := admission.Request{Cost: admission.Cost(1, e.Bytes), Shard: g.shardOf(key)}
	req.Connected = !e.Place.waited.Swap(true) && !e.Place.served.Load() && time.Since(e.Place.since) < newFor
	req.Continues = req.Connected && e.Place.handshakeWaited.Load()
	if e.Op == kv.ClientScan || e.Op == kv.ClientQuery || e.Op == kv.ClientDeleteRange {
		req.Cost = admission.CostScan
	}
	if e.Timeout > 0 {
		req.Deadline = e.Started.Add(e.Timeout)
	}
	if keyspaceOf := g.opts.KeyspaceOf; keyspaceOf != nil && len(key) > 0 {
		e.Keyspace = keyspaceOf(key)
	}
	err := g.enterQueue(ctx, &t, req, e.Caller, nil)
	if err == nil {
		return t, nil
	}
	if sampled {
		g.opts.Queue.NoteRefusal(e.Place.gone())
	}
	refusal = kv.AsError(err)
	if count := g.opts.Count; count != nil {
		count(Operation{Op: e.Op, Code: refusal.Code, Outcome: refusal.Outcome, Duration: time.Since(e.Started)})
	}
	return t, refusal
}
