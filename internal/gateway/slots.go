package gateway

import (
	"github.com/quorate-db/quorate/internal/gateway/limit"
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

// slots are the places that a request has among those in flight.
type slots struct {
	g      *Gateway
	shares *budgets

	client   *client       // nil where the connection has no place
	slot     *limit.Budget // of its class, or of a watch; nil = none
	stream   *limit.Budget // in addition
	entered  bool
	reserved bool
}

// Reserved reports, after Admit, whether the request came by a connection of the reserve. The edge
// closes such a connection after one response, also after a refusal.
func (s *slots) Reserved() bool { return s.reserved }

// enter finds a place for a request among those of its class.
func (s *slots) enter(info *Info) error {
	p := info.Place
	node, own := s.g.classBudgets(info.Class, p)
	keys := info.Class != ClassControl && info.Class != ClassProbe
	s.reserved = p != nil && p.reserved
	if keys && s.reserved {
		return refuse(kv.CodeOverloaded, "too many connections to this node; those beyond serve no keys")
	}
	if !s.g.outboxes.takeSlot(own) {
		if own != node && node.Free() > 0 && own.Free() == 0 {
			return refuse(kv.CodeOverloaded, "too many requests in flight from this address")
		}
		return refuse(kv.CodeOverloaded, "too many requests in flight at this node")
	}
	if p != nil {
		s.client = p.client
		if keys && p.client.pace.Limited() {
			s.g.connections.activity.note(p.client, info.Started)
		}
	}
	s.slot, s.entered = own, true
	return nil
}

// classBudgets returns the node's budget for a class, and the client's share. Without a share, both are the same.
func (g *Gateway) classBudgets(class Class, p *Place) (node, own *limit.Budget) {
	switch class {
	case ClassControl:
		return &g.control, &g.control
	case ClassProbe:
		return &g.probes, &g.probes
	case ClassSession:
		return &g.sessions, &g.budgetsOf(p).sessions
	default:
		return &g.data, &g.budgetsOf(p).data
	}
}

func (s *slots) leave() {
	s.stream.Release(1)
	s.slot.Release(1)
	s.stream, s.slot = nil, nil
}

// EnterStream has the request count as a stream too, until it ends. That is for requests that last,
// such as those that wait for events. It reports false if there are too many.
func (s *slots) EnterStream() bool {
	b := &s.shares.streams
	if !s.g.outboxes.takeSlot(b) {
		return false
	}
	s.stream = b
	return true
}

// EnterWatch has a request for keys count as a watch instead, until it ends. Watches would otherwise
// leave no room for other requests.
func (s *slots) EnterWatch() error {
	b := &s.shares.watches
	if !s.g.outboxes.takeSlot(b) {
		return refuse(kv.CodeOverloaded, "too many watches at this node")
	}
	s.slot.Release(1)
	s.slot = b
	return nil
}

// leaveWatch gives a request that has waited the place back that it had before EnterWatch.
func (s *slots) leaveWatch(before *limit.Budget) {
	s.slot.Release(1)
	s.slot = before
	before.Force(1)
}
