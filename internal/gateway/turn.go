package gateway

import (
	"context"

	"github.com/quorate-db/quorate/internal/admission"
)

// Turn is the permission to serve a request or a handshake. The zero Turn is none.
type Turn struct {
	ticket    admission.Ticket
	node, own *keyspaceLine // nil unless it is from AwaitTurn
}

// End lets the next request go on; served says that this one has succeeded. It may be called again.
func (t *Turn) End(served bool) {
	t.ticket.Leave(served)
	for _, held := range [...]*keyspaceLine{t.node, t.own} {
		if held != nil {
			held.running.Release(1)
		}
	}
	*t = Turn{}
}

// Caller is what an edge knows of a request that it has not read yet.
type Caller struct {
	Place    *Place
	Token    string // as the client has sent it
	Keyspace string
}

// enterQueue gets t a ticket. It is the gateway's only way into the admission queue. r is nil before Begin;
// c then describes the sender, which is looked up only if the request has to wait.
func (g *Gateway) enterQueue(ctx context.Context, t *Turn, req admission.Request, c Caller, r *Request) error {
	if ticket, ok := g.opts.Queue.TryEnter(req); ok {
		t.ticket = ticket
		return nil
	}
	wait := func() (err error) {
		t.ticket, err = g.opts.Queue.Enter(ctx, req)
		return err
	}
	switch {
	case r != nil:
		req.Shard = g.shardOf(r.key)
		return r.whileWaiting(wait)
	case req.Lane == admission.LaneHandshake:
		req.Address = c.Place.address()
		return wait() // the limit on connections bounds handshakes
	default:
		return g.countWaiting(c.Place, func() error {
			req.Lane = admission.LaneOf(req.Cost)
			req.Token, req.Keyspace, req.Address = g.tokenName(c.Token), c.Keyspace, c.Place.address()
			return wait()
		})
	}
}

// countWaiting counts a request among those that wait while it calls wait. It fails if there are too many.
func (g *Gateway) countWaiting(p *Place, wait func() error) error {
	waiting := &g.budgetsOf(p).waiting
	if !waiting.Take(1) {
		return errLineFull()
	}
	defer waiting.Release(1)
	return wait()
}

// tokenName returns the name of a valid token, otherwise "".
func (g *Gateway) tokenName(text string) string {
	if g.Open() {
		return ""
	}
	if table, err := g.opts.Access.Table(); err == nil {
		if who, _ := table.Find(text, g.opts.Now().UnixMilli()); who != nil {
			return who.Token.Name
		}
	}
	return ""
}
