package router

import (
	"context"

	"github.com/quorate-db/quorate/internal/admission"
	"github.com/quorate-db/quorate/internal/timing"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/router/routerpb"
)

// senderOf returns the sender of a request that is forwarded, nil before kv.Level4. Work that has no
// client is urgent, like a step of a transaction that holds locks.
func (r *Router) senderOf(ctx context.Context, holdsLocks bool) *routerpb.Sender {
	if r.level() < kv.Level4 {
		return nil
	}
	s, ofClient := admission.SenderOf(ctx)
	if !ofClient || holdsLocks {
		s.Lane = admission.LaneUrgent
	}
	return &routerpb.Sender{Lane: uint32(s.Lane), Token: s.Token, Keyspace: s.Keyspace, Address: s.Address}
}

// admitted is a forwarded request that has had its turn.
type admitted struct {
	ticket      admission.Ticket
	call        admission.Call
	visit       admission.Visit
	needsLeader bool
}

// end ends the request with its result.
func (a *admitted) end(err error) {
	a.visit.End(err == nil && a.needsLeader)
	a.call.End()
	a.ticket.Leave(err == nil)
}

// admit waits for the turn of a forwarded request. Requests without a sender share one flow.
func (r *Router) admit(ctx context.Context, op Op, shard kv.ShardID, s *routerpb.Sender, cost int, needsLeader bool) (*admitted, error) {
	ticket, err := r.queue.Enter(ctx, admission.Request{
		Sender: admission.Sender{Lane: admission.Lane(s.GetLane()), Token: s.GetToken(), Keyspace: s.GetKeyspace(), Address: s.GetAddress()},
		Cost:   cost, Shard: shard, Forwarded: true,
	})
	if ticket.Waited > 0 {
		timing.From(ctx).Lap(timing.Admission)
	}
	if h := r.hooks.Shed; h != nil && err != nil {
		h(op)
	}
	if err != nil {
		return nil, err
	}
	a := &admitted{ticket: ticket, needsLeader: needsLeader}
	a.call = admission.Call{Context: ctx, Queue: r.queue, Origin: admission.FromPeer, Ticket: &a.ticket, Place: &r.handlers}
	step := admission.Step{Shard: shard}
	if needsLeader && r.queue != nil && r.queue.Describe != nil {
		step.Idle = r.distance(r.queue.Describe(shard), r.self, r.self)
	}
	a.visit, _ = admission.Begin(&a.call, step) // only a first attempt is refused
	return a, nil
}

// readCost returns the cost of a forwarded read.
func readCost(msg *routerpb.ForwardRead) int {
	if msg.Request.Scan != nil || msg.Request.Count != nil {
		return admission.CostScan
	}
	return admission.Cost(len(msg.Request.Gets), 0)
}
