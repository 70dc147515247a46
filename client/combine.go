package client

import (
	"context"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/quorate-db/quorate/kv"
)

const (
	// combineFrom is the number of concurrent gets, or puts, from which they are combined.
	combineFrom = 32
	// combineKeys is the most keys in one request. A node reads so many of one shard in one step.
	combineKeys = 16
	// combineDelay bounds how long a group waits for the one before it, and how much the deadlines
	// of its puts differ.
	combineDelay = 250 * time.Millisecond
	// combineLeft is the least time that a call must have, so that it can still go alone afterwards.
	combineLeft = 4 * combineDelay
	// combinePause is how long the calls of a lane go alone after a request that was refused or large.
	combinePause = time.Second
)

// lanes are those of one shard, for as long as it keeps its leader.
type lanes struct {
	gets lane[Item]
	puts lane[PutResult]
}

// lane sends concurrent calls of one kind for one shard in groups. A call joins a group only before that
// is sent, so it takes effect at a moment within the call. After a refusal, each call goes alone.
//
// Where requests queue, a group waits for the one before it, and grows meanwhile. Elsewhere it
// leaves once the goroutines that are ready to run have had their turn. So distance delays no call.
type lane[R any] struct {
	mu          sync.Mutex
	latest      *group[R]
	pausedUntil time.Time
	fastest     time.Duration // of all requests that worked
	slowest     time.Duration // of the recent ones
}

// group is the calls that share a request.
type group[R any] struct {
	members []*member[R]
	sealed  bool          // members do not change any more
	full    chan struct{} // closed when no other call can join
	done    chan struct{} // closed when the members have their answers, or must go alone
	over    chan struct{} // closed when its request has ended
}

// member is one call.
type member[R any] struct {
	key      string
	write    []byte // a put, as an operation of a batch
	deadline time.Time

	answered bool
	overload *Error // with which the request was refused
	result   R
	err      error
}

// sender sends a group and answers members. It reports whether combining should go on. If so, it has
// answered all, or has waited in vain.
type sender[R any] func(members []*member[R], usual time.Duration) bool

// lanesFor returns the lanes for a call and its deadline, nil if it must go alone. The burst of a new
// client waits for the map: its single requests could overload the nodes so that they never send it.
func (c *Client) lanesFor(ctx context.Context, key string) (*lanes, time.Time) {
	now := time.Now()
	deadline := now.Add(c.cfg.Timeout)
	if d, ok := ctx.Deadline(); ok && d.Before(deadline) {
		deadline = d
	}
	if key == "" || len(key) > kv.KeyBytesMax || deadline.Sub(now) < combineLeft || explainer(ctx) != nil {
		return nil, deadline
	}
	t := c.routes.await(ctx, min(combineLeft, deadline.Sub(now)/4))
	if t == nil || ctx.Err() != nil || c.closed.Load() {
		return nil, deadline
	}
	return t.find(key).lanes, deadline
}

// underWay marks the context of a call that began before Close, and so is not refused.
type underWay struct{}

// by runs a call that has waited, so that it keeps its deadline.
func by[R any](ctx context.Context, deadline time.Time, call func(context.Context) (R, error)) (R, error) {
	ctx, cancel := context.WithDeadline(context.WithValue(ctx, underWay{}, true), deadline)
	defer cancel()
	return call(ctx)
}

// call runs a call in a group, or alone. After a request without an answer, it joins another group:
// single requests would cost a busy node even more.
func (l *lane[R]) call(ctx context.Context, m *member[R], send sender[R], alone func(context.Context) (R, error)) (R, error) {
	for g := l.join(m, send); g != nil; g = l.join(m, send) {
		select {
		case <-g.done:
		case <-ctx.Done():
			switch sealed := l.leave(g, m); {
			case !sealed || len(g.members) > 1 && m.write == nil:
				return alone(ctx) // which reports the end of the context
			case len(g.members) > 1:
				var none R
				return none, &Error{Code: kv.CodeOutcomeUnknown, Outcome: kv.OutcomeUnknown, Retryable: true, Detail: ctx.Err().Error(), Cause: ctx.Err(), Attempts: 1}
			}
			<-g.done
		}
		if len(g.members) == 1 { // its own request stands for the group's
			began := time.Now()
			result, err := by(ctx, m.deadline, alone)
			l.finish(g, began, err == nil)
			return result, err
		}
		if m.answered {
			return m.result, m.err
		}
		if m.overload != nil {
			ctx = context.WithValue(ctx, groupRefusal{}, m.overload)
			break
		}
		if ctx.Err() != nil || time.Until(m.deadline) < combineLeft {
			break
		}
	}
	return by(ctx, m.deadline, alone)
}

// join adds a call to the open group, or opens one. It returns nil if the call must go alone.
func (l *lane[R]) join(m *member[R], send sender[R]) *group[R] {
	l.mu.Lock()
	defer l.mu.Unlock()
	g := l.latest
	switch {
	case time.Now().Before(l.pausedUntil):
		return nil
	case g == nil || g.sealed:
		g = &group[R]{members: make([]*member[R], 0, combineKeys), full: make(chan struct{}), done: make(chan struct{}), over: make(chan struct{})}
		// Its members wait for it, and its request has a deadline.
		go l.run(g, l.latest, min(l.slowest-l.fastest, combineDelay), send)
		l.latest = g
	case m.write != nil && slices.ContainsFunc(g.members, func(o *member[R]) bool { return o.deadline.Sub(m.deadline).Abs() > combineDelay }):
		return nil
	}
	if g.members = append(g.members, m); len(g.members) == combineKeys {
		g.sealed = true
		close(g.full)
	}
	return g
}

// leave takes a call out of its group, unless that is sealed.
func (l *lane[R]) leave(g *group[R], m *member[R]) (sealed bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !g.sealed {
		g.members = slices.DeleteFunc(g.members, func(o *member[R]) bool { return o == m })
	}
	return g.sealed
}

// run sends a group once the one before it is over, or has kept it waiting for as long as requests queue.
func (l *lane[R]) run(g, before *group[R], queueing time.Duration, send sender[R]) {
	defer close(g.done)
	if before != nil && queueing > 0 {
		timer := time.NewTimer(queueing)
		select {
		case <-before.over:
		case <-g.full:
		case <-timer.C:
		}
		timer.Stop()
	}
	runtime.Gosched()
	l.mu.Lock()
	g.sealed = true
	usual := l.slowest
	l.mu.Unlock()
	switch began := time.Now(); len(g.members) {
	case 0:
		close(g.over)
	case 1:
	default:
		goOn := send(g.members, usual)
		if !goOn {
			l.mu.Lock()
			l.pausedUntil = time.Now().Add(combinePause)
			l.mu.Unlock()
		}
		l.finish(g, began, goOn && g.members[0].answered)
	}
}

// finish records the end of a group's request.
func (l *lane[R]) finish(g *group[R], began time.Time, worked bool) {
	defer close(g.over)
	took := time.Since(began)
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.latest == g {
		l.latest = nil // so that it keeps no values alive
	}
	if worked && (l.fastest == 0 || took < l.fastest) {
		l.fastest = took
	}
	l.slowest = max(took, l.slowest-l.slowest/8)
}

// overloaded reports whether an error refuses a group's request for load. If so, its members pause before
// they go on alone.
func overloaded[R any](members []*member[R], e *Error) bool {
	if e.Code != kv.CodeOverloaded {
		return false
	}
	for _, m := range members {
		m.overload = e
	}
	return true
}

// earliest returns the first deadline of some calls.
func earliest[R any](members []*member[R]) time.Time {
	return slices.MinFunc(members, func(a, b *member[R]) int { return a.deadline.Compare(b.deadline) }).deadline
}
