package placement

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/placement/meta"
	"github.com/quorate-db/quorate/placement/metapb"
	"github.com/quorate-db/quorate/placement/plan"
)

// record returns this node's record for registration.
func (a *agent) record() *metapb.Node {
	n := &metapb.Node{
		Id: uint64(a.self), Name: a.opts.Self.Name, Zone: a.opts.Self.Zone, HttpAddress: a.opts.Self.HTTPAddress,
		PeerAddress: a.opts.Self.PeerAddress, Release: a.opts.Self.Release,
		ConsoleAddress: a.opts.Self.Manual.ConsoleAddress,
		StartCommand:   a.opts.Self.Manual.StartCommand, StopCommand: a.opts.Self.Manual.StopCommand,
	}
	if n.Name == "" {
		n.Name = a.self.String()
	}
	return n
}

// register has the meta leader record this node. If the leader is not known, it asks the other
// nodes for it. The error is fatal if this node cannot be part of that cluster.
func (a *agent) register(ctx context.Context, cluster string) (*metapb.JoinAnswer, error) {
	req := &metapb.JoinRequest{ClusterId: a.identity.ClusterID(), Node: a.record(), EntryFormat: kv.EntryFormat}
	if a.meta.IsLeader() {
		return a.admit(ctx, a.self, req)
	}
	data, err := proto.Marshal(req)
	if err != nil {
		return nil, err
	}
	if answer, ok := a.registerAgain(ctx, data); ok {
		return answer, nil
	}
	tried := map[string]bool{a.opts.Self.PeerAddress: true}
	var reasons []string
	queue := a.joinAddresses(cluster)
	for len(queue) > 0 && ctx.Err() == nil {
		address := queue[0]
		queue = queue[1:]
		if address == "" || tried[address] {
			continue
		}
		tried[address] = true
		answer, err := a.joinAt(ctx, address, data)
		switch {
		case err == nil && answer.ClusterId != cluster:
			return nil, fatalf("%s belongs to cluster %s, not to %s", address, answer.ClusterId, cluster)
		case err == nil && answer.Registered:
			a.hint = kv.NodeID(answer.Leader)
			return answer, nil
		case err == nil:
			reasons = append(reasons, address+" knows no leader of the meta shard")
			queue = append([]string{answer.LeaderAddress}, queue...)
		case kv.CodeOf(err) == kv.CodeConflict && a.inOtherCluster(ctx, address):
			reasons = append(reasons, address+" is not a node of this cluster")
		case kv.CodeOf(err) == kv.CodeConflict:
			return nil, fatalf("%s refuses this node: %w", address, err)
		default:
			reasons = append(reasons, address+" answers: "+err.Error())
		}
	}
	if len(reasons) == 0 { // there is no other node to ask
		return nil, errors.New("the meta shard has no leader yet")
	}
	return nil, fmt.Errorf("cannot register with cluster %s: %s", cluster, strings.Join(reasons, "; "))
}

// registerAgain asks the leader that a member knows. Unlike a call by address, that works around a broken
// link. After a failure or a refusal, the caller tries the addresses.
func (a *agent) registerAgain(ctx context.Context, req []byte) (*metapb.JoinAnswer, bool) {
	leader := a.meta.Leader()
	if leader == 0 || leader == a.self || a.identity.ClusterID() == "" {
		return nil, false
	}
	ctx, cancel := context.WithTimeout(ctx, plan.ReportEvery)
	defer cancel()
	resp, err := a.peers.Call(ctx, leader, MethodJoin, slices.Clone(req))
	answer := &metapb.JoinAnswer{}
	if err != nil || proto.Unmarshal(resp, answer) != nil || !answer.Registered {
		return nil, false
	}
	a.hint = leader
	a.learnJoined(answer)
	return answer, true
}

// inOtherCluster reports whether this node is a member of a cluster that the node at an address is not
// known to have been part of. Addresses are given to other machines, so its refusal means nothing. A
// former fellow that has another cluster has been recovered without this node, which is final.
func (a *agent) inOtherCluster(ctx context.Context, address string) bool {
	own := a.identity.ClusterID()
	if own == "" {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	req, err := proto.Marshal(a.noteProber())
	if err != nil {
		return true
	}
	node, resp, err := a.peers.Dial(ctx, address, MethodProbe, req)
	var intro metapb.Introduction
	if err != nil || proto.Unmarshal(resp, &intro) != nil {
		return true
	}
	status, _ := a.meta.Status()
	return intro.ClusterId != own && !slices.ContainsFunc(status.Members, func(m kv.Member) bool { return m.ID.Node == node })
}

// joinAddresses returns the addresses to register at, the likeliest first.
func (a *agent) joinAddresses(cluster string) []string {
	state := a.machine.State()
	var out []string
	if leader := state.Node(a.meta.Leader()); leader != nil {
		out = append(out, leader.PeerAddress)
	}
	out = append(out, a.opts.Join...)
	for _, n := range state.Members() {
		out = append(out, n.PeerAddress)
	}
	if calling, addresses, _ := a.callers.get(); calling == cluster {
		out = append(out, addresses...)
	}
	return out
}

func (a *agent) joinAt(ctx context.Context, address string, req []byte) (*metapb.JoinAnswer, error) {
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	_, resp, err := a.peers.Dial(ctx, address, MethodJoin, req)
	if err != nil {
		return nil, err
	}
	var answer metapb.JoinAnswer
	if err := proto.Unmarshal(resp, &answer); err != nil {
		return nil, fmt.Errorf("decode the answer of %s: %w", address, err)
	}
	a.learnJoined(&answer)
	return &answer, nil
}

// learnJoined stores the addresses in an answer.
func (a *agent) learnJoined(answer *metapb.JoinAnswer) {
	addresses := map[kv.NodeID]string{}
	for _, n := range answer.Addresses {
		addresses[kv.NodeID(n.Node)] = n.PeerAddress
	}
	if answer.Leader != 0 && answer.LeaderAddress != "" {
		addresses[kv.NodeID(answer.Leader)] = answer.LeaderAddress
	}
	a.opts.LearnAddresses(addresses)
}

// onJoin answers a node that wants to be registered.
func (a *agent) onJoin(from kv.NodeID, req []byte, reply func([]byte, error)) {
	a.workers.serve(joinTimeout, reply, func(ctx context.Context) ([]byte, error) {
		var in metapb.JoinRequest
		if err := proto.Unmarshal(req, &in); err != nil {
			return nil, kv.Errorf(kv.CodeInvalid, kv.OutcomeNotApplied, "not a join request: %w", err)
		}
		answer, err := a.admit(ctx, from, &in)
		if err != nil {
			return nil, err
		}
		return proto.Marshal(answer)
	})
}

// admit registers a node if this one leads the meta shard, else names the leader.
func (a *agent) admit(ctx context.Context, from kv.NodeID, req *metapb.JoinRequest) (*metapb.JoinAnswer, error) {
	own := a.identity.ClusterID()
	switch {
	case req.Node.GetId() != uint64(from):
		return nil, kv.Errorf(kv.CodeInvalid, kv.OutcomeNotApplied, "node %s asks for node %016x to join", from, req.Node.GetId())
	case own == "":
		return nil, kv.Errorf(kv.CodeUnavailable, kv.OutcomeNotApplied, "node %s is not in a cluster yet", a.self)
	case req.ClusterId != "" && req.ClusterId != own:
		return nil, kv.Errorf(kv.CodeConflict, kv.OutcomeNotApplied, "this is cluster %s, but the node belongs to %s: it can join only with an empty data directory", own, req.ClusterId)
	}
	state := a.machine.State()
	if need := state.EntryFormat(); need > max(req.EntryFormat, kv.EntryFormatPlain) {
		return nil, kv.Errorf(kv.CodeConflict, kv.OutcomeNotApplied, "the cluster writes log entries that release %q does not know: upgrade the node", req.Node.Release)
	}
	answer := &metapb.JoinAnswer{ClusterId: own, Leader: uint64(a.meta.Leader())}
	answer.LeaderAddress = state.Node(kv.NodeID(answer.Leader)).GetPeerAddress()
	if !a.meta.IsLeader() {
		return answer, nil
	}
	known := state.Node(from)
	if known == nil || known.State == metapb.NodeState_NODE_REMOVED || !meta.SameNode(known, req.Node) {
		var err error
		if known, err = a.enroll(ctx, state, req.Node); err != nil {
			return nil, err
		}
	}
	answer.Registered, answer.Node = true, known
	for _, n := range a.machine.State().Members() {
		answer.Addresses = append(answer.Addresses, &metapb.NodeAddress{Node: n.Id, PeerAddress: n.PeerAddress})
	}
	return answer, nil
}

// enroll has the meta shard record a node. A new node takes the place of a dead one of the
// same name: a machine has come back with an empty disk.
func (a *agent) enroll(ctx context.Context, state *meta.State, n *metapb.Node) (*metapb.Node, error) {
	var old *metapb.Node
	if state.Node(kv.NodeID(n.Id)) == nil {
		var err error
		if old, err = a.predecessor(state, n); err != nil {
			return nil, err
		}
	}
	if old != nil { // free the name: from now on the old node is called by its id
		nameless := proto.CloneOf(old)
		nameless.Name = kv.NodeID(old.Id).String()
		if _, err := a.proposeNode(ctx, state, nameless); err != nil {
			return nil, err
		}
	}
	added, err := a.proposeNode(ctx, state, n)
	if err != nil || old == nil {
		return added, err
	}
	a.log.Info("a new node takes the place of a dead one", "node", kv.NodeID(n.Id), "dead", kv.NodeID(old.Id))
	if _, err := propose(ctx, a.meta, &metapb.Command{Body: &metapb.Command_RemoveNode{RemoveNode: &metapb.RemoveNode{Node: old.Id}}}); err != nil {
		a.log.Warn("the dead node stays until it is removed by hand", "node", kv.NodeID(old.Id), "err", err)
	}
	return added, nil
}

func (a *agent) proposeNode(ctx context.Context, state *meta.State, n *metapb.Node) (*metapb.Node, error) {
	result, err := propose(ctx, a.meta, &metapb.Command{Body: &metapb.Command_RegisterNode{
		RegisterNode: &metapb.RegisterNode{ClusterId: state.ClusterID(), Node: n}}})
	if err != nil {
		return nil, err
	}
	return result.Node, nil
}

// predecessor returns the dead node whose name a new one has, nil if there is none. While the
// old node may still be alive, the error tells the new one to wait or to choose another name.
func (a *agent) predecessor(state *meta.State, n *metapb.Node) (*metapb.Node, error) {
	members := state.Members()
	i := slices.IndexFunc(members, func(m *metapb.Node) bool { return m.Name == n.Name })
	if i < 0 {
		return nil, nil
	}
	old := members[i]
	id := kv.NodeID(old.Id)
	health, _, _ := a.tracker.view(state, a.now())
	for _, s := range state.Shards() {
		if meta.Voters(s.Current) == 1 && meta.ReplicaOf(s.Current, old.Id).GetRole() == kvpb.ReplicaRole_ROLE_VOTER {
			return nil, kv.Errorf(kv.CodeConflict, kv.OutcomeNotApplied, "node %s, which was called %q, holds the only copy of shard %d: "+
				"start it with its old data directory, or give this node another --name", id, n.Name, s.Current.Shard)
		}
	}
	switch {
	case health[id].Liveness == plan.Dead:
		return old, nil
	case health[id].Liveness == plan.Alive && old.PeerAddress != n.PeerAddress:
		return nil, kv.Errorf(kv.CodeConflict, kv.OutcomeNotApplied, "the name %q belongs to node %s at %s, which is alive: "+
			"choose another --name, or stop that node first and start this one again to replace it", n.Name, id, old.PeerAddress)
	}
	return nil, kv.Errorf(kv.CodeUnavailable, kv.OutcomeNotApplied, "node %s was called %q until now: "+
		"this node takes its place when it has not responded for %s", id, n.Name, plan.DeadAfter)
}
