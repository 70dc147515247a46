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
	client   *client       // nil where the connection has no place
	slot     *limit.Budget // of its class, or of a watch; nil = none
	stream   *limit.Budget // in addition
	entered  bool
	reserved bool
}

// Reserved reports, after Admit, whether the request came by a connection of the reserve. The edge
// closes such a connection after one response, also after a refusal.
func (r *Request) Reserved() bool { return r.reserved }

// enter finds a place for a request among those of its class.
func (r *Request) enter() error {
	p := r.info.Place
	node, own := r.g.classBudgets(r.info.Class, p)
	keys := r.info.Class != ClassControl && r.info.Class != ClassProbe
	r.reserved = p != nil && p.reserved
	if keys && r.reserved {
		return refuse(kv.CodeOverloaded, "too many connections to this node; those beyond serve no keys")
	}
	if !r.g.outboxes.takeSlot(own) {
		if own != node && node.Free() > 0 && own.Free() == 0 {
			return refuse(kv.CodeOverloaded, "too many requests in flight from this address")
		}
		return refuse(kv.CodeOverloaded, "too many requests in flight at this node")
	}
	if p != nil {
		r.client = p.client
		if keys && p.client.pace.rate > 0 {
			r.g.connections.activity.note(p.client, r.info.Started)
		}
	}
	r.slot, r.entered = own, true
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

func (r *Request) leave() {
	r.stream.Release(1)
	r.slot.Release(1)
	r.stream, r.slot = nil, nil
}

// EnterStream has the request count as a stream too, until it ends. That is for requests that last,
// such as those that wait for events. It reports false if there are too many.
func (r *Request) EnterStream() bool {
	b := &r.g.budgetsOf(r.info.Place).streams
	if !r.g.outboxes.takeSlot(b) {
		return false
	}
	r.stream = b
	return true
}

// EnterWatch has a request for keys count as a watch instead, until it ends. Watches would otherwise
// leave no room for other requests.
func (r *Request) EnterWatch() error {
	b := &r.g.budgetsOf(r.info.Place).watches
	if !r.g.outboxes.takeSlot(b) {
		return refuse(kv.CodeOverloaded, "too many watches at this node")
	}
	r.slot.Release(1)
	r.slot = b
	return nil
}

// leaveWatch gives a request that has waited the place back that it had before EnterWatch.
func (r *Request) leaveWatch(before *limit.Budget) {
	r.slot.Release(1)
	r.slot = before
	before.Force(1)
}
