package gateway

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/quorate-db/quorate/kv"
)

// etcd's clients send any number of requests at once, and repeat none that was refused. So their edge lets
// requests wait in a line.
const (
	// WaitingPerClientMax bounds the requests of one address that wait, and waitingMax those of a node.
	WaitingPerClientMax = 16_384
	waitingMax          = 2 * WaitingPerClientMax
	// SessionsPerClientMax bounds the requests of ClassSession from one address, and sessionsMax all.
	SessionsPerClientMax = 8192
	sessionsMax          = 4 * SessionsPerClientMax
)

// turns bounds the requests that have left the line. They may fill half of the places for requests, so that
// edges without a line still find room.
type turns chan struct{}

func newTurns(places int) turns { return make(turns, max(1, places/2)) }

// lineOf returns a place among the requests that wait.
func (g *Gateway) lineOf(p *Place) slot {
	if p == nil {
		return slot{node: &g.waiting}
	}
	return slot{&g.waiting, &p.client.waiting}
}

// Turn lets an edge read and serve one request. The zero Turn is none.
type Turn struct{ node, own turns }

// AwaitTurn waits until an edge may read the next request of a connection, in the order of the calls. The
// edge must call End. ctx ends when the client has left.
func (g *Gateway) AwaitTurn(ctx context.Context, p *Place) (t Turn, err error) {
	if p != nil {
		if err := g.awaitIn(ctx, p, p.client.turns); err != nil {
			return t, err
		}
		t.own = p.client.turns
	}
	if err := g.awaitIn(ctx, p, g.turns); err != nil {
		t.End()
		return t, err
	}
	t.node = g.turns
	return t, nil
}

func (g *Gateway) awaitIn(ctx context.Context, p *Place, t turns) error {
	select {
	case t <- struct{}{}:
		return nil
	default:
	}
	line := g.lineOf(p)
	if !line.enter() {
		return refuse(kv.CodeOverloaded, "too many requests wait at this node")
	}
	defer line.leave()
	ctx, cancel := context.WithTimeout(ctx, kv.RequestTimeoutMax)
	defer cancel()
	select {
	case t <- struct{}{}:
		return nil
	case <-ctx.Done():
		return refuse(kv.CodeOverloaded, "the request has waited too long for its turn")
	}
}

// End lets the next request go on. It may be called again.
func (t *Turn) End() {
	for _, held := range [...]turns{t.node, t.own} {
		if held != nil {
			<-held
		}
	}
	*t = Turn{}
}

// Patiently calls try until it ends otherwise than refused for an overload, or until ctx ends.
func Patiently(ctx context.Context, try func() error) error {
	for pause := time.Millisecond; ; pause = min(2*pause, time.Second/2) {
		err := try()
		if err == nil || kv.CodeOf(err) != kv.CodeOverloaded || kv.OutcomeOf(err) == kv.OutcomeUnknown {
			return err
		}
		select {
		case <-time.After(pause + rand.N(pause)):
		case <-ctx.Done():
			return err
		}
	}
}

// enterPatiently is enter, but waits for a place if Info.Patient asks for that.
func (r *Request) enterPatiently() error {
	err := r.enter()
	if err == nil || !r.info.Patient || r.reserved {
		return err
	}
	line := r.g.lineOf(r.info.Place)
	if !line.enter() {
		return err
	}
	defer line.leave()
	ctx, cancel := context.WithTimeout(r.life, kv.RequestTimeoutDefault)
	defer cancel()
	err = Patiently(ctx, r.enter)
	r.info.Started = time.Now() // its deadline counts from here
	return err
}
