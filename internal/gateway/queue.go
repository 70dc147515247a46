package gateway

import (
	"context"
	"crypto/tls"
	"time"

	"github.com/quorate-db/quorate/internal/admission"
	"github.com/quorate-db/quorate/internal/invariants"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// checkAfter is the wait after which the gateway looks whether a request's client is still there.
const checkAfter = 100 * time.Millisecond

// queueing is the state of a request in the node's admission queue.
type queueing struct {
	turn     Turn
	admitted bool // it need not wait before its next call of the data plane
	begun    bool // it has had a turn, and is no longer refused early
	checked  bool // whether its client has left
}

// takeOver makes a turn from WaitEarly the request's own.
func (q *queueing) takeOver(t *Turn) {
	q.turn, q.admitted, q.begun = *t, t.ticket.Held(), t.ticket.Held()
	*t = Turn{}
}

// work describes a call of the data plane.
type work struct {
	key    []byte // the first one, or nil if it is not known yet
	cost   int
	urgent bool
}

// workOf describes transactions.
func workOf(txns ...*kvpb.Txn) (w work) {
	ops, renewals, bytes := 0, 0, 0
	for _, txn := range txns {
		for op := range kv.OpsOf(txn) {
			if ops++; w.key == nil {
				w.key = op.GetKey()
			}
			if kind := op.GetKind(); kind == kvpb.OpKind_OP_TOUCH || kind == kvpb.OpKind_OP_RENEW {
				renewals++
			}
			bytes += len(op.GetValue())
		}
	}
	w.cost, w.urgent = admission.Cost(ops, int64(bytes)), renewals > 0 && renewals == ops
	return w
}

func (r *Request) senderOf(w work) admission.Sender {
	s := admission.Sender{Lane: admission.LaneOf(w.cost), Address: r.info.Place.address()}
	s.Patient = r.info.Patient || r.begun && !r.admitted
	if w.urgent {
		s.Lane = admission.LaneUrgent
	}
	if r.who != nil {
		s.Token = r.who.Token.Name
	}
	if keyspaceOf := r.g.opts.KeyspaceOf; keyspaceOf != nil && w.key != nil {
		s.Keyspace = keyspaceOf(w.key)
	}
	return s
}

// queue waits for the request's turn, unless it has had it. It returns the context for the data plane;
// see newCall.
func (r *Request) queue(ctx context.Context, w work) (*admission.Call, error) {
	if invariants.Enabled && !r.entered {
		invariants.Violated("gateway 1", "a request reaches keys without a place in the budget of its class")
	}
	if r.g.opts.Queue == nil {
		return &admission.Call{Context: ctx, Origin: admission.FromNode}, nil
	}
	sender := r.senderOf(w)
	if !r.admitted && !r.info.HasTurn {
		if err := r.awaitTurn(ctx, admission.Request{Sender: sender, Cost: w.cost}); err != nil {
			return nil, err
		}
	}
	// The edge ends a request only some time after its client has closed the connection, because the client
	// may have closed its own half alone. Such a client still reads the refusal.
	if r.turn.ticket.Held() && r.turn.ticket.Waited > checkAfter && !r.checked {
		r.checked = true
		if r.info.Place.gone() {
			return nil, r.turn.ticket.Drop()
		}
	}
	return newCall(ctx, r, sender), nil
}

// awaitTurn enters the queue, and records the result.
func (r *Request) awaitTurn(ctx context.Context, req admission.Request) error {
	err := r.g.enterQueue(ctx, &r.turn, req, Caller{}, r)
	r.admitted = err == nil
	r.begun = r.begun || r.admitted
	return err
}

// shardOf returns the shard of a key, 0 if either is not known.
func (g *Gateway) shardOf(key []byte) kv.ShardID {
	if g.opts.ShardOf == nil || len(key) == 0 {
		return 0
	}
	return g.opts.ShardOf(key)
}

// whileWaiting counts the request among those that wait, instead of those in flight. Otherwise a flood
// would fill the budget of its address, and other tokens from there would never reach the queue.
func (r *Request) whileWaiting(wait func() error) error {
	return r.g.countWaiting(r.info.Place, func() error {
		defer r.awaitAdmission()()
		before := r.slot
		before.Release(1)
		r.slot = nil
		if err := wait(); err != nil {
			return err
		}
		if !before.Take(1) {
			return refuse(kv.CodeOverloaded, "too many requests in flight at this node, or from this address")
		}
		r.slot = before
		return nil
	})
}

// queueBody lets a large body wait for its turn before it is read.
func (r *Request) queueBody(b Body) (err error) {
	size := b.Size
	if b.Declared {
		size = b.Whole
	}
	if r.g.opts.Queue == nil || r.admitted || r.info.HasTurn || r.info.Class != ClassData || size <= BodyBytesFirst {
		return nil
	}
	r.uploads = true
	w := work{key: r.key, cost: admission.Cost(1, size)}
	r.untimed(func() {
		err = r.awaitTurn(r.ctx, admission.Request{Sender: r.senderOf(w), Cost: w.cost})
		if err == nil {
			err = awaitShard(r, r.key, size)
		}
	})
	return err
}

// leaveQueue gives up the request's turn, before it waits for a change or for its client. It needs
// another one for its next call of the data plane.
func (q *queueing) leaveQueue(timed bool) {
	q.turn.End(timed)
	q.admitted = false
}

// AwaitHandshake lets a TLS handshake wait for its turn, which lasts until the handshake ends. It is
// meant for tls.Config.GetConfigForClient.
func (g *Gateway) AwaitHandshake(hello *tls.ClientHelloInfo) error {
	p := g.PlaceOf(hello.Conn)
	var t Turn
	req := admission.Request{Sender: admission.Sender{Lane: admission.LaneHandshake}, Cost: admission.CostHandshake}
	err := g.enterQueue(hello.Context(), &t, req, Caller{Place: p}, nil)
	switch {
	case err != nil:
		return err
	case t.ticket.Waited > checkAfter && p.gone():
		return t.ticket.Drop()
	case t.ticket.Waited > 0 && p != nil:
		p.handshakeWaited.Store(true)
	}
	context.AfterFunc(hello.Context(), func() { t.End(true) })
	return nil
}
