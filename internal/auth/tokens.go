package auth

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate-db/quorate/internal/access"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/meta"
)

const (
	// followEvery is the interval at which a node checks with the meta shard's leader that its
	// tokens are up to date. Without an answer within followWait it asks again after
	// followRetry.
	followEvery = kv.AccessStaleAfter / 6
	followRetry = 200 * time.Millisecond
	followWait  = 5 * time.Second
)

// Tokens checks tokens against this node's copy of the meta shard.
type Tokens struct {
	state func() *meta.State
	// catchUp returns when this copy includes everything that was acknowledged before the call.
	catchUp func(context.Context) error
	steady  func() time.Time

	start time.Time
	fresh atomic.Int64 // nanoseconds since start up to which the copy is fresh enough; of follow
	last  atomic.Pointer[compiled]
	mu    sync.Mutex // held while compiling
}

// compiled is a set of tokens and the table built from it.
type compiled struct {
	set   *meta.TokenSet
	table *access.Table
}

// follow measures how fresh this node's copy is, until ctx ends.
func (a *Tokens) follow(ctx context.Context) {
	for ctx.Err() == nil {
		pause := followRetry
		if a.ask(ctx) == nil {
			pause = followEvery
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
		}
	}
}

// ask catches up once. The copy is then as fresh as the start of the call.
func (a *Tokens) ask(ctx context.Context) error {
	asked := a.steady().Sub(a.start)
	ctx, cancel := context.WithTimeout(ctx, followWait)
	defer cancel()
	err := a.catchUp(ctx)
	if err == nil {
		a.fresh.Store(int64(asked + kv.AccessStaleAfter))
	}
	return err
}

// Table returns the tokens that this node knows. It fails if the node has not heard from the
// meta leader for kv.AccessStaleAfter, because a token that is valid here may have been revoked
// since.
func (a *Tokens) Table() (*access.Table, error) {
	fresh := a.fresh.Load()
	if fresh == 0 {
		return nil, kv.Errorf(kv.CodeUnavailable, kv.OutcomeNotApplied,
			"this node has just started and does not know the tokens yet; try again in a moment, or ask another node")
	}
	if int64(a.steady().Sub(a.start)) >= fresh {
		return nil, kv.Errorf(kv.CodeUnavailable, kv.OutcomeNotApplied,
			"this node has heard nothing from the leader of the meta shard for %s, so tokens may have been revoked; ask another node", kv.AccessStaleAfter)
	}
	return a.LastTable(), nil
}

// LastTable returns the tokens that this node knows, however old its copy is.
func (a *Tokens) LastTable() *access.Table {
	set := a.state().Tokens()
	if c := a.last.Load(); c != nil && c.set == set {
		return c.table
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	set = a.state().Tokens()
	old := a.last.Load()
	switch {
	case old == nil:
		old = &compiled{}
	case old.set == set:
		return old.table
	}
	c := &compiled{set: set, table: access.NewTable(set.All(), old.table)}
	a.last.Store(c)
	return c.table
}
