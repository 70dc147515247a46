package gateway

import (
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate-db/quorate/internal/admission"
	"github.com/quorate-db/quorate/internal/gateway/limit"
	"github.com/quorate-db/quorate/internal/task"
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

// keyspaceLine holds the budgets of a node or a client for one keyspace. A keyspace is one shard, so its requests
// hold up no others while it is unavailable.
type keyspaceLine struct {
	// running counts the requests that have left the line. A client's has no parent: a request that
	// waits only for the node's no longer counts in its client's line.
	running limit.Budget
	waiting limit.Budget
	parked  atomic.Int32 // requests that have a turn, and wait for the shard
}

func (l *keyspaceLine) full() bool { return l != nil && (l.running.Free() == 0 || l.running.Queued()) }

// keyspaceLines holds the lines of a node or a client, for each keyspace that has a port.
type keyspaceLines struct {
	places  int // for requests in flight. A keyspace gets half, so that edges without a line still find room
	waiting int64
	byName  sync.Map
}

// of returns the line of a keyspace. For a client, parent is the node's budget of waiting requests.
func (k *keyspaceLines) of(keyspace string, parent *limit.Budget) *keyspaceLine {
	l, ok := k.byName.Load(keyspace)
	if !ok {
		l, _ = k.byName.LoadOrStore(keyspace, &keyspaceLine{
			running: limit.NewBudget(int64(max(1, k.places/2)), nil),
			waiting: limit.NewBudget(k.waiting, parent),
		})
	}
	return l.(*keyspaceLine)
}

func errLineFull() error { return refuse(kv.CodeOverloaded, "too many requests wait at this node") }

// AwaitTurn waits until an edge may read the next request of a connection. The edge must call End, and
// says HasTurn in the request's Info. ctx ends when the client has left.
func (g *Gateway) AwaitTurn(ctx context.Context, c Caller) (t Turn, err error) {
	req := admission.Request{Sender: admission.Sender{Patient: true}, Cost: 1}
	node := g.lines.of(c.Keyspace, nil)
	err = g.enterQueue(ctx, &t, req, c, nil)
	var own *keyspaceLine
	if c.Place != nil {
		own = c.Place.client.lines.of(c.Keyspace, &node.waiting)
	}
	// The queue is fair, and so it comes first. But a request must not keep its ticket behind others that wait
	// for their shard.
	behindParked := node.parked.Load() > 0 && (node.full() || own.full())
	if behindParked {
		t.ticket.Leave(false)
	}
	if own != nil && err == nil {
		t.own, err = g.awaitIn(ctx, own)
	}
	if err == nil {
		t.node, err = g.awaitIn(ctx, node)
	}
	if behindParked && err == nil {
		err = g.enterQueue(ctx, &t, req, c, nil)
	}
	if err != nil {
		t.End(false)
	}
	return t, err
}

// noteParked counts a request that begins or ceases to wait for its shard. t may be nil.
func (t *Turn) noteParked(n int32) {
	if t != nil && t.node != nil {
		t.node.parked.Add(n)
	}
}

// Reweigh lets a request that has been read wait again, if it costs more than a small one.
func (g *Gateway) Reweigh(ctx context.Context, t *Turn, c Caller, cost int) (err error) {
	if cost > 1 {
		t.ticket.Leave(false)
		err = g.enterQueue(ctx, t, admission.Request{Sender: admission.Sender{Patient: true}, Cost: cost}, c, nil)
	}
	return err
}

// awaitIn waits in a line until the request may run, and returns the line.
func (g *Gateway) awaitIn(ctx context.Context, l *keyspaceLine) (*keyspaceLine, error) {
	if !l.running.Queued() && l.running.Take(1) {
		return l, nil
	}
	if !l.waiting.Take(1) {
		return nil, errLineFull()
	}
	defer l.waiting.Release(1)
	g.queued.Add(1)
	defer g.queued.Add(-1)
	ctx, cancel := context.WithTimeout(ctx, kv.RequestTimeoutMax)
	defer cancel()
	if !l.running.Await(ctx, 1, 0, nil) {
		return nil, refuse(kv.CodeOverloaded, "the request has waited too long for its turn")
	}
	return l, nil
}

// Patiently calls try until it ends otherwise than refused for an overload, or until ctx ends.
func Patiently(ctx context.Context, try func() error) error {
	backoff := task.Backoff{First: time.Millisecond, Max: time.Second / 2}
	for {
		err := try()
		if err == nil || kv.CodeOf(err) != kv.CodeOverloaded || kv.OutcomeOf(err) == kv.OutcomeUnknown {
			return err
		}
		pause := backoff.Next()
		if !task.Pause(ctx, pause+rand.N(pause)) {
			return err
		}
	}
}

// enterPatiently is enter, but waits for a place if Info.Patient asks for that.
func (r *Request) enterPatiently() error {
	enter := func() error { return r.enter(&r.info) }
	err := enter()
	if err == nil || !r.info.Patient || r.reserved {
		return err
	}
	line := &r.g.budgetsOf(r.info.Place).waiting
	if !line.Take(1) {
		return err
	}
	defer line.Release(1)
	ctx, cancel := context.WithTimeout(r.life, kv.RequestTimeoutDefault)
	defer cancel()
	err = Patiently(ctx, enter)
	r.info.Started = time.Now() // its deadline counts from here
	return err
}
