package admission

import (
	"container/list"
	"strconv"
	"time"
)

const (
	// quietFor is how long a flow may have requests waiting without a break, and still count as quiet.
	quietFor = 100 * time.Millisecond
	// shedFor is how long a flow sheds load after one of its requests has left unserved.
	shedFor = 2 * time.Second
	// staleAfter is the wait of an impatient request from which newer ones go first.
	staleAfter = 2 * WaitMax / 3
)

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
	busyNext    bool

	waiters   list.List // of *waiter, the oldest first; only in a leaf
	shedUntil time.Time
}

// waiter is a request in a flow.
type waiter struct {
	cost      int
	since     time.Time
	impatient bool // it is refused if it waits for long
	flow      *flow
	at        *list.Element // nil once it has left the flow
	epoch     uint64        // in which it was admitted
	ready     chan struct{} // gets one when it is admitted
	timer     *time.Timer
}

// add puts a request into the tree whose root is f.
func (f *flow) add(s Sender, w *waiter, now time.Time) {
	for _, name := range [...]string{strconv.Itoa(int(s.Lane)), s.Token, s.Keyspace, s.Address} {
		child := f.children[name]
		if child == nil {
			child = &flow{parent: f, name: name, since: now}
			child.moveTo(&f.quiet)
			if f.children == nil {
				f.children = map[string]*flow{}
			}
			f.children[name] = child
		}
		f = child
	}
	w.flow, w.at = f, f.waiters.PushBack(w)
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
	w.at = nil
	for ; f.parent != nil && f.waiters.Len()+len(f.children) == 0; f = f.parent {
		f.ring.Remove(f.at)
		delete(f.parent.children, f.name)
	}
}

// sheds reports whether more requests arrive in a leaf than can be served before their clients leave.
func (f *flow) sheds(now time.Time) bool { return now.Before(f.shedUntil) }

// next returns the request whose turn it is, and charges its flows. The flow must not be empty.
//
// A leaf serves its oldest request, unless it sheds load or is about to. Then some will go unserved anyway, and the
// newest is the most likely to have a client that still waits.
func (f *flow) next(now time.Time) *waiter {
	if f.waiters.Len() > 0 {
		oldest := f.waiters.Front().Value.(*waiter)
		if f.sheds(now) || oldest.impatient && now.Sub(oldest.since) > staleAfter {
			return f.waiters.Back().Value.(*waiter)
		}
		return oldest
	}
	for {
		ring := &f.quiet
		if f.quiet.Len() == 0 || f.busyNext && f.busy.Len() > 0 {
			ring = &f.busy
		}
		f.busyNext = ring == &f.quiet
		child := ring.Front().Value.(*flow)
		if now.Sub(child.since) > quietFor {
			ring = &f.busy
		}
		child.moveTo(ring)
		if child.debt > 0 && len(f.children) > 1 {
			child.debt--
			continue
		}
		w := child.next(now)
		child.debt = w.cost - 1
		return w
	}
}
