package gateway

import (
	"context"
	"time"

	"github.com/quorate-db/quorate/internal/timing"
	"github.com/quorate-db/quorate/kv"
)

// Info is what an edge knows of a request before it has read the body.
type Info struct {
	Class   Class
	Need    Need
	Op      kv.ClientOp // "" = the request is not counted as an operation on keys
	Changes bool        // it does not only read; with NeedAdmin, it is audited
	Patient bool        // wait for a place instead of being refused
	HasTurn bool        // the edge has called AwaitTurn, or the request needs none
	Turn    *Turn       // from AwaitTurn, if the request keeps it until it ends; may be nil
	Place   *Place      // of its connection; nil = it has none, and only the node's limits apply
	Early   *Turn       // from WaitEarly, which Begin takes over; may be nil
	Started time.Time   // when it arrived

	ID     string        // from timing.NewID
	Parent timing.Parent // the trace that it belongs to
	Queued time.Duration // how long it has waited for its turn before Started
}

// Request is one request from Begin to End. One goroutine uses it. The edge owns its memory and may
// use that again after End, so a request allocates little.
//
// Each embedded part has one job, and uses no other part. Request itself has the operations and the
// waits, which need several parts.
type Request struct {
	g    *Gateway
	info Info

	identity
	deadline
	slots
	held
	timed
	queueing
	waited bool // see Operation
}

// Begin makes r a new request. ctx ends when the client has left. The edge must call End.
func (g *Gateway) Begin(ctx context.Context, r *Request, info Info) {
	r.g, r.info, r.life = g, info, ctx
	shares := g.budgetsOf(info.Place)
	r.identity.g, r.need = g, info.Need
	r.slots.g, r.slots.shares = g, shares
	r.held.g, r.held.shares = g, shares
	if info.Early != nil {
		r.takeOver(info.Early)
	}
	r.startTimeline()
}

// Admit finds a place for the request, and decides by its token whether it may go on. The methods
// that reach keys decide about those. If the edge has found no token, noToken is the error for the
// client, should it need one.
func (r *Request) Admit(token string, noToken error) error {
	err := r.enterPatiently()
	if err != nil || r.begun || !r.info.Started.Equal(r.arrived) { // it has waited: early, for its turn or for a place
		r.timeline.Lap(timing.Admission)
	}
	if err != nil {
		return err
	}
	return r.authorize(token, noToken)
}

// Summary is what an edge learns of a request that has ended.
type Summary struct {
	Audit  bool      // it belongs in the audit log: it was denied, or it administers
	Token  *kv.Token // of the caller, nil if there is none
	Waited bool      // see Operation
	Slow   bool      // it is in the slow log
}

// End releases all that the request holds, and counts it. code and outcome are those of the error
// that the client was sent, "" after a success. Without Begin, End does nothing.
func (r *Request) End(code kv.Code, outcome kv.Outcome) Summary {
	if r.g == nil {
		return Summary{}
	}
	if r.cancel != nil {
		r.cancel()
	}
	r.leaveQueue(code == "" || code == kv.CodeNotFound || code == kv.CodeConditionFailed || code == kv.CodeOverloaded)
	if p, served := r.info.Place, code != kv.CodeOverloaded; p != nil && r.info.Class == ClassData && p.served.Load() != served {
		p.served.Store(served)
	}
	r.leave()
	r.release()
	slow := false
	if r.info.Op != "" {
		took := time.Since(r.info.Started)
		if count := r.g.opts.Count; count != nil {
			count(Operation{Op: r.info.Op, Code: code, Outcome: outcome, Duration: took, Waited: r.waited})
		}
		slow = r.report(code, took+r.info.Started.Sub(r.arrived))
	}
	denied := code == kv.CodeUnauthenticated || code == kv.CodeForbidden
	administers := r.entered && r.info.Need == NeedAdmin && r.info.Changes
	s := Summary{Audit: denied || administers, Token: r.Token(), Waited: r.waited, Slow: slow}
	*r = Request{identity: identity{ops: r.ops}}
	return s
}

// Refusal is an error with hints that a protocol may pass on to its client.
type Refusal struct {
	Err          *kv.Error
	RetrySeconds int  // how long the client should wait; 0 = not known
	BadToken     bool // a token was sent, but it is not valid
}

// Error returns the text of the error within.
func (e *Refusal) Error() string { return e.Err.Error() }

// Unwrap returns the error within.
func (e *Refusal) Unwrap() error { return e.Err }

// refuse returns the error of a request of which nothing was applied.
func refuse(code kv.Code, detail string) *kv.Error {
	return &kv.Error{Code: code, Outcome: kv.OutcomeNotApplied, Detail: detail}
}
