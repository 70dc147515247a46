package gateway

import (
	"sync/atomic"

	"github.com/quorate-db/quorate/kv"
)

// Class names the budget in which a request counts.
type Class uint8

// The classes.
const (
	ClassData    Class = iota // reads and writes of keys
	ClassControl              // looking at the cluster, and changing it
	ClassProbe                // health and metrics
	ClassSession              // what keeps a client's leases and watches alive
)

// budget bounds how many requests run at once.
type budget struct {
	n   atomic.Int64
	max int64
}

func (b *budget) enter() bool {
	if b.n.Add(1) > b.max {
		b.n.Add(-1)
		return false
	}
	return true
}

func (b *budget) leave() { b.n.Add(-1) }

func (b *budget) used() int { return int(b.n.Load()) }

// slot is a place in a budget of the node and in the client's share of it, which may be nil. The zero
// slot is none.
type slot struct{ node, own *budget }

// enter takes the place in both budgets or in neither.
func (s slot) enter() bool {
	if !s.node.enter() {
		return false
	}
	if s.own != nil && !s.own.enter() {
		s.node.leave()
		return false
	}
	return true
}

// halfFull reports whether more than half of one of the budgets is taken.
func (s slot) halfFull() bool {
	over := func(b *budget) bool { return b != nil && b.n.Load() > b.max/2 }
	return over(s.node) || over(s.own)
}

// force takes the place even if a budget is full.
func (s slot) force() {
	s.node.n.Add(1)
	if s.own != nil {
		s.own.n.Add(1)
	}
}

// leave frees the place, if there is one.
func (s *slot) leave() {
	if s.node != nil {
		s.node.leave()
	}
	if s.own != nil {
		s.own.leave()
	}
	*s = slot{}
}

// slots are the places that a request has among those in flight.
type slots struct {
	client   *client // nil where the connection has no place
	slot     slot    // of its class, or of a watch
	stream   slot    // in addition
	entered  bool
	reserved bool
}

// Reserved reports, after Admit, whether the request came by a connection of the reserve. The edge
// closes such a connection after one response, also after a refusal.
func (r *Request) Reserved() bool { return r.reserved }

// enter finds a place for a request among those of its class.
func (r *Request) enter() error {
	b, keys := &r.g.data, false
	switch r.info.Class {
	case ClassControl:
		b = &r.g.control
	case ClassProbe:
		b = &r.g.probes
	case ClassSession:
		b, keys = &r.g.sessions, true
	default:
		keys = true
	}
	if !b.enter() && !r.g.outboxes.takeSlot(slot{node: b}) {
		return refuse(kv.CodeOverloaded, "too many requests in flight at this node")
	}
	s := slot{node: b}
	if p := r.info.Place; p != nil {
		if r.reserved = p.reserved; keys && p.reserved {
			b.leave()
			return refuse(kv.CodeOverloaded, "too many connections to this node; those beyond serve no keys")
		}
		if keys {
			if s.own = &p.client.data; r.info.Class == ClassSession {
				s.own = &p.client.sessions
			}
			if !s.own.enter() && !r.g.outboxes.takeSlot(slot{node: s.own}) {
				b.leave()
				return refuse(kv.CodeOverloaded, "too many requests in flight from this address")
			}
			if p.client.pace.rate > 0 {
				r.g.connections.activity.note(p.client, r.info.Started)
			}
		}
		r.client = p.client
	}
	r.slot, r.entered = s, true
	return nil
}

func (r *Request) leave() {
	r.stream.leave()
	r.slot.leave()
}

// EnterStream has the request count as a stream too, until it ends. That is for requests that last,
// such as those that wait for events. It reports false if there are too many.
func (r *Request) EnterStream() bool {
	s := slot{node: &r.g.streams}
	if r.client != nil {
		s.own = &r.client.streams
	}
	if !s.enter() && !r.g.outboxes.takeSlot(s) {
		return false
	}
	r.stream = s
	return true
}

// EnterWatch has a request for keys count as a watch instead, until it ends. Watches would otherwise
// leave no room for other requests.
func (r *Request) EnterWatch() error {
	s := slot{node: &r.g.watches}
	if r.client != nil {
		s.own = &r.client.watches
	}
	if !s.enter() && !r.g.outboxes.takeSlot(s) {
		return refuse(kv.CodeOverloaded, "too many watches at this node")
	}
	r.slot.leave()
	r.slot = s
	return nil
}

// leaveWatch gives a request that has waited the place back that it had before EnterWatch.
func (r *Request) leaveWatch(before slot) {
	r.slot.leave()
	r.slot = before
	before.force()
}
