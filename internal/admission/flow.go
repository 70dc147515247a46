package admission

import (
	"container/list"
	"maps"
	"strconv"
	"time"

	"github.com/quorate-db/quorate/kv"
)

const (
	// quietFor is how long a flow may have requests waiting without a break, and still count as quiet.
	quietFor = 100 * time.Millisecond
	// shedFor is how long a sender sheds load after one of its requests has gone unserved.
	shedFor = 4 * time.Second
	// sheddersMax bounds the senders of which a line remembers that.
	sheddersMax = 8192
	// sheddersMany is from how many of them on the clients of other senders are expected to leave, too.
	sheddersMany = 3
)

// shedders are the senders that send more than can be served before their clients leave, each with the time
// until which that is assumed.
type shedders map[Sender]time.Time

func (s shedders) has(sender Sender, now time.Time) bool { return now.Before(s[sender]) }

// impatient reports whether a sender's client is likely to leave if it has to wait for long.
func (s shedders) impatient(sender Sender, now time.Time) bool {
	return len(s) >= sheddersMany || s.has(sender, now)
}

func (s shedders) add(sender Sender, now time.Time) {
	if len(s) < sheddersMax || s.has(sender, now) {
		s[sender] = now.Add(shedFor)
	}
}

func (s shedders) prune(now time.Time) {
	maps.DeleteFunc(s, func(_ Sender, until time.Time) bool { return now.After(until) })
}

// flow holds the waiting requests that have something in common. Flows form a tree: by lane, token,
// keyspace and address. The children of a flow take turns, in proportion to the cost of their requests
// (deficit round robin). Every second turn goes to a quiet child, so that it does not wait for a whole
// round of busy ones.
//
// Invariant: a flow is in the tree exactly while a request waits in it or below it.
type flow struct {
	parent *flow
	name   string
	since  time.Time
	ring   *list.List    // the parent's list that holds it
	at     *list.Element // in ring
	debt   int           // turns to sit out

	children    map[string]*flow
	quiet, busy list.List // of *flow
	quietTurns  int       // before the next one of a busy child

	// Only in the parent of leaves:
	arrivals list.List // of *waiter, the oldest first

	// Only in a leaf:
	waiters list.List // of *waiter, the oldest first
	sheds   bool      // as its sender did when the newest request arrived
}

// waiter is a request in a flow.
type waiter struct {
	cost    int
	shard   kv.ShardID
	staleAt time.Time // when it is about to be refused or given up; zero = never
	flow    *flow
	at      *list.Element // nil once it has left the flow
	arrival *list.Element // in the arrivals of the flow's parent
	epoch   uint64        // in which it was admitted
	ready   chan struct{} // gets one when it is admitted
}

// stale reports whether an element of a leaf is a request that is about to be refused or given up.
func stale(e *list.Element, now time.Time) bool {
	return e != nil && !e.Value.(*waiter).staleAt.IsZero() && now.After(e.Value.(*waiter).staleAt)
}

// add puts a request into the tree whose root is f.
func (f *flow) add(s Sender, floods bool, w *waiter, now time.Time) {
	for _, name := range [...]string{strconv.Itoa(int(s.Lane)), s.Token, s.Keyspace, s.Address} {
		child := f.children[name]
		if child == nil {
			child = &flow{parent: f, name: name, since: now}
			if floods {
				child.moveTo(&f.busy)
			} else {
				child.moveTo(&f.quiet)
			}
			if f.children == nil {
				f.children = map[string]*flow{}
			}
			f.children[name] = child
		}
		f = child
	}
	w.flow, w.at = f, f.waiters.PushBack(w)
	w.arrival = f.parent.arrivals.PushBack(w)
}

func (f *flow) moveTo(ring *list.List) {
	if f.ring == ring {
		ring.MoveToBack(f.at)
		return
	}
	if f.ring != nil {
		f.ring.Remove(f.at)
	}
	f.ring, f.at = ring, ring.PushBack(f)
}

// remove takes a request out of its flow, and flows that are then empty out of the tree.
func (w *waiter) remove() {
	f := w.flow
	f.waiters.Remove(w.at)
	f.parent.arrivals.Remove(w.arrival)
	w.at = nil
	for ; f.parent != nil && f.waiters.Len()+len(f.children) == 0; f = f.parent {
		f.ring.Remove(f.at)
		delete(f.parent.children, f.name)
	}
}

// next returns the request whose turn it is, and charges its flows. The flow must not be empty.
//
// A leaf serves its oldest request, unless it sheds load or is about to. Then some will go unserved anyway,
// and the newest is the most likely to have a client that still waits. The same holds among many leaves.
func (f *flow) next(now time.Time) *waiter {
	if f.waiters.Len() > 0 {
		if f.sheds || stale(f.waiters.Front(), now) {
			return f.waiters.Back().Value.(*waiter)
		}
		return f.waiters.Front().Value.(*waiter)
	}
	ring := &f.quiet
	if f.quiet.Len() == 0 || f.quietTurns <= 0 && f.busy.Len() > 0 {
		ring = &f.busy
	}
	child := ring.Front().Value.(*flow)
	for ; ring == &f.busy && child.debt > 0 && ring.Len() > 1; child = ring.Front().Value.(*flow) {
		child.debt--
		child.moveTo(ring)
	}
	if stale(child.waiters.Back(), now) {
		child.moveTo(&f.busy)
		child = f.arrivals.Back().Value.(*waiter).flow
	}
	if f.quietTurns--; ring == &f.busy {
		f.quietTurns = 1
	}
	if now.Sub(child.since) > quietFor {
		ring = &f.busy
	}
	child.moveTo(ring)
	w := child.next(now)
	child.debt = w.cost - 1
	return w
}
