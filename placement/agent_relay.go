package placement

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/metapb"
	"github.com/quorate-db/quorate/placement/plan"
)

// A node that cannot reach the meta shard's leader asks another node to pass its reports and
// requests on. So one broken link does not make a healthy node look dead, to others or to itself.

// relay is the node that forwards this node's reports. Only speak changes it.
type relay struct {
	node  atomic.Uint64 // 0 = none
	tried kv.NodeID     // the node that was asked last
}

func (r *relay) through() kv.NodeID { return kv.NodeID(r.node.Load()) }

// askLeader sends a request to the meta leader, through another node if this one cannot reach it.
func (a *agent) askLeader(ctx context.Context, body *metapb.AdminRequest) (*metapb.AdminAnswer, error) {
	to := a.relay.through()
	body.PassOn = to != 0
	if to == 0 {
		to = a.meta.Leader()
	}
	if to == 0 || to == a.self {
		return nil, kv.Errorf(kv.CodeUnavailable, kv.OutcomeNotApplied, "this node knows no leader of the meta shard")
	}
	return callAdmin(ctx, a.peers, to, body)
}

func sendReport(ctx context.Context, peers Peers, to kv.NodeID, report *metapb.NodeReport, timeout time.Duration) (*metapb.ReportAnswer, error) {
	req, err := proto.Marshal(report)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	resp, err := peers.Call(ctx, to, MethodReport, req)
	if err != nil {
		return nil, err
	}
	answer := &metapb.ReportAnswer{}
	return answer, proto.Unmarshal(resp, answer)
}

// reportThrough sends the report through another node and reports whether the leader accepted it.
// It asks one node per call: the one that succeeded last time, otherwise the next in turn.
func (a *agent) reportThrough(ctx context.Context, report *metapb.NodeReport, leader kv.NodeID) bool {
	to := a.relay.through()
	if to == 0 || to == leader {
		to = a.nextRelay(leader)
	}
	a.relay.node.Store(0)
	if to == 0 {
		return false
	}
	a.relay.tried = to
	report.Via = uint64(to)
	answer, err := sendReport(ctx, a.peers, to, report, plan.ReportEvery)
	if err != nil || !answer.Accepted {
		return false
	}
	a.hint = kv.NodeID(answer.Leader)
	if to != a.hint { // else it has found the leader
		a.relay.node.Store(uint64(to))
	}
	return true
}

// nextRelay returns the node that follows the one that was tried last.
func (a *agent) nextRelay(leader kv.NodeID) kv.NodeID {
	var others []kv.NodeID
	for _, n := range a.machine.State().Members() {
		if id := kv.NodeID(n.Id); id != a.self && id != leader {
			others = append(others, id)
		}
	}
	if len(others) == 0 {
		return 0
	}
	return others[(slices.Index(others, a.relay.tried)+1)%len(others)]
}

// relayReport sends another node's report to the leader, if one is known here.
func (a *agent) relayReport(report *metapb.NodeReport, reply func([]byte, error)) {
	leader := a.meta.Leader()
	if leader == 0 || leader == a.self || uint64(leader) == report.Node {
		reply(proto.Marshal(&metapb.ReportAnswer{}))
		return
	}
	a.workers.serve(plan.ReportEvery, reply, func(ctx context.Context) ([]byte, error) {
		answer, err := sendReport(ctx, a.peers, leader, report, plan.ReportEvery)
		if err != nil {
			return nil, err
		}
		return proto.Marshal(answer)
	})
}
