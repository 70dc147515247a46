package placement

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/placement/meta"
	"github.com/quorate-db/quorate/placement/metapb"
	"github.com/quorate-db/quorate/placement/plan"
)

const (
	// splitRest is how long the planner waits after a refused split of a shard; hotRest is the
	// same for a split by load, because one key may have all of the load.
	splitRest = 30 * time.Second
	hotRest   = 10 * time.Minute
)

// execute carries a step out. Every kind is safe to repeat.
func (l *loop) execute(ctx context.Context, step plan.Step) error {
	switch step.Kind {
	case plan.StepAddNonvoter:
		return l.meta.AddNonvoter(ctx, step.Server)
	case plan.StepPromote:
		return l.meta.Promote(ctx, step.Server)
	case plan.StepRemoveMember:
		return l.meta.Remove(ctx, step.Server)
	case plan.StepCreateShards:
		return l.command(ctx, &metapb.Command{Body: &metapb.Command_CreateShards{
			CreateShards: &metapb.CreateShards{Shards: step.Shards}}})
	case plan.StepReport:
		return l.command(ctx, &metapb.Command{Body: &metapb.Command_ReportDescriptors{
			ReportDescriptors: &metapb.ReportDescriptors{Reports: step.Reports}}})
	case plan.StepTransfer:
		return l.transfer(ctx, step)
	case plan.StepAddReplica:
		return l.changeReplica(ctx, step, metapb.ShardAction_SHARD_ADD_NONVOTER)
	case plan.StepPromoteReplica:
		return l.changeReplica(ctx, step, metapb.ShardAction_SHARD_PROMOTE)
	case plan.StepRemoveReplica:
		return l.changeReplica(ctx, step, metapb.ShardAction_SHARD_REMOVE)
	case plan.StepSplit:
		return l.split(ctx, step)
	case plan.StepFreeze:
		return l.freeze(ctx, step)
	case plan.StepAbsorb:
		return l.absorb(ctx, step)
	case plan.StepRefuse:
		return l.refuse(ctx, step)
	case plan.StepUnfreeze:
		return l.unfreeze(ctx, step)
	case plan.StepRecover:
		return l.recover(ctx, step)
	case plan.StepKeyspace:
		return l.keyspace(ctx, step)
	case plan.StepEvents:
		err := l.command(ctx, step.Command)
		l.events.sent(step.Command.GetAppendEvents().GetEvents(), err)
		return err
	default:
		if step.Command == nil {
			return kv.Errorf(kv.CodeInternal, kv.OutcomeNotApplied, "no way to carry out %q", step.Kind)
		}
		return l.command(ctx, step.Command)
	}
}

func (l *loop) command(ctx context.Context, c *metapb.Command) error {
	_, err := propose(ctx, l.meta, c)
	return err
}

func (l *loop) transfer(ctx context.Context, step plan.Step) error {
	if step.From == l.self {
		defer l.nudge()
		return l.replicas.Transfer(ctx, step.Shard, step.To)
	}
	_, err := l.call(ctx, step.From, &metapb.AdminRequest{Body: &metapb.AdminRequest_Transfer{
		Transfer: &metapb.TransferRequest{Shard: uint64(step.Shard), To: uint64(step.To)}}})
	return err
}

func (l *loop) call(ctx context.Context, to kv.NodeID, req *metapb.AdminRequest) (*metapb.AdminAnswer, error) {
	return callAdmin(ctx, l.peers, to, req)
}

// callAdmin asks another node on behalf of the control plane.
func callAdmin(ctx context.Context, peers Peers, to kv.NodeID, req *metapb.AdminRequest) (*metapb.AdminAnswer, error) {
	data, err := proto.Marshal(req)
	if err != nil {
		return nil, err
	}
	resp, err := peers.Call(ctx, to, MethodAdmin, data)
	if err != nil {
		return nil, err
	}
	answer := &metapb.AdminAnswer{}
	if err := proto.Unmarshal(resp, answer); err != nil {
		return nil, kv.Errorf(kv.CodeInternal, kv.OutcomeUnknown, "decode the answer of node %s: %w", to, err)
	}
	return answer, nil
}

// ask sends a request about a shard to the node that has the replica.
func (l *loop) ask(ctx context.Context, node kv.NodeID, req *metapb.ShardRequest) (*metapb.AdminAnswer, error) {
	if node == l.self {
		defer l.nudge()
		return doShard(ctx, l.actions, l.replicas, req)
	}
	return l.call(ctx, node, &metapb.AdminRequest{Body: &metapb.AdminRequest_Shard{Shard: req}})
}

func (l *loop) changeReplica(ctx context.Context, step plan.Step, action metapb.ShardAction) error {
	_, err := l.ask(ctx, step.From, &metapb.ShardRequest{
		Action: action, Shard: uint64(step.Shard),
		Server: &kvpb.ReplicaDescriptor{Node: uint64(step.Server.Node), Incarnation: step.Server.Incarnation},
	})
	return err
}

// split asks the leader to split its shard, and abandons the split if the leader refuses.
func (l *loop) split(ctx context.Context, step plan.Step) error {
	s := step.Split
	_, err := l.ask(ctx, step.From, &metapb.ShardRequest{
		Action: metapb.ShardAction_SHARD_SPLIT, Shard: s.Shard, Generation: s.Generation, Other: s.Child, Key: s.Key, ByLoad: s.ByLoad,
	})
	switch kv.CodeOf(err) {
	case kv.CodeConflict, kv.CodeInvalid, kv.CodeNotFound:
	default:
		return err
	}
	rest := splitRest
	if s.ByLoad {
		rest = hotRest
	}
	l.postpone(plan.SplitKey(step.Shard), l.now().Add(rest))
	return l.command(ctx, &metapb.Command{Body: &metapb.Command_EndSplit{
		EndSplit: &metapb.EndSplit{Shard: s.Shard, Child: s.Child, Error: shorten(kv.AsError(err).Detail)}}})
}

// postpone postpones the steps with a key until t.
func (l *loop) postpone(key plan.Key, t time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.retry[key] = attempt{notBefore: t}
}

// shorten limits a text that is stored in the meta shard's state.
func shorten(text string) string { return text[:min(len(text), meta.EventDetailMax)] }

// recover asks a node to make the successor of a shard that has lost its majority, and abandons the
// recovery if the node refuses. The successor's report ends it.
func (l *loop) recover(ctx context.Context, step plan.Step) error {
	r := step.Recovery
	_, err := l.ask(ctx, step.From, &metapb.ShardRequest{
		Action: metapb.ShardAction_SHARD_RECOVER, Shard: r.Shard, Other: r.Successor, Right: step.Right, Empty: r.Empty,
	})
	if kv.CodeOf(err) != kv.CodeConflict {
		return err
	}
	return l.command(ctx, &metapb.Command{Body: &metapb.Command_EndOperation{EndOperation: &metapb.EndOperation{
		Id: r.Operation, State: string(kv.OperationFailed), Error: shorten(kv.AsError(err).Detail)}}})
}

// doShard carries out a request of the control plane on this node's replica of a shard.
func doShard(ctx context.Context, actions Actions, replicas Replicas, in *metapb.ShardRequest) (*metapb.AdminAnswer, error) {
	shard := kv.ShardID(in.Shard)
	server := kv.ServerID{Node: kv.NodeID(in.Server.GetNode()), Shard: shard, Incarnation: in.Server.GetIncarnation()}
	answer := &metapb.AdminAnswer{}
	var err error
	switch {
	case in.Action == metapb.ShardAction_SHARD_FROZEN:
		answer.Index, err = frozenHere(replicas, shard)
		return answer, err
	case actions == nil:
		return nil, kv.Errorf(kv.CodeUnavailable, kv.OutcomeNotApplied, "this node cannot change shards")
	}
	switch in.Action {
	case metapb.ShardAction_SHARD_ADD_NONVOTER:
		err = actions.AddNonvoter(ctx, shard, server)
	case metapb.ShardAction_SHARD_PROMOTE:
		err = actions.Promote(ctx, shard, server)
	case metapb.ShardAction_SHARD_REMOVE:
		err = actions.Remove(ctx, shard, server)
	case metapb.ShardAction_SHARD_MEMBERS:
		err = changeMembers(ctx, actions, shard, answer)
	case metapb.ShardAction_SHARD_SPLIT:
		err = actions.Split(ctx, SplitOrder{Shard: shard, Generation: in.Generation, Child: kv.ShardID(in.Other), Key: in.Key, ByLoad: in.ByLoad})
	case metapb.ShardAction_SHARD_FREEZE:
		answer.Index, err = actions.Freeze(ctx, shard, kv.ShardID(in.Other), in.Generation)
	case metapb.ShardAction_SHARD_ABSORB:
		err = actions.Absorb(ctx, shard, in.Generation, in.Right, in.FrozenIndex)
	case metapb.ShardAction_SHARD_REFUSE_ABSORB:
		err = actions.RefuseAbsorb(ctx, shard, in.Generation)
	case metapb.ShardAction_SHARD_UNFREEZE:
		err = actions.Unfreeze(ctx, shard, in.FrozenIndex)
	case metapb.ShardAction_SHARD_KEYSPACE:
		err = doKeyspace(ctx, actions, in)
	case metapb.ShardAction_SHARD_RECOVER:
		err = actions.Recover(ctx, RecoverOrder{Lost: in.Right, Successor: kv.ShardID(in.Other), Empty: in.Empty})
	default:
		err = kv.Errorf(kv.CodeInvalid, kv.OutcomeNotApplied, "an action on shards that this release does not know")
	}
	if err != nil {
		return nil, err
	}
	return answer, nil
}

func changeMembers(ctx context.Context, actions Actions, shard kv.ShardID, answer *metapb.AdminAnswer) error {
	members, index, err := actions.Members(ctx, shard)
	answer.Index, answer.Members = index, kv.DescribeMembers(members)
	return err
}

// frozenHere returns the index at which this node's replica froze, 0 if it did not.
func frozenHere(replicas Replicas, shard kv.ShardID) (uint64, error) {
	if s := stateOf(replicas, shard); s.Status.ID.Shard != 0 {
		return s.FrozenIndex, nil
	}
	return 0, &kv.Error{Code: kv.CodeNoReplica, Outcome: kv.OutcomeNotApplied, Shard: shard}
}

// stateOf returns the state of this node's replica of a shard, or the zero value.
func stateOf(replicas Replicas, shard kv.ShardID) ReplicaState {
	for _, s := range replicas.States() {
		if s.Status.ID.Shard == shard {
			return s
		}
	}
	return ReplicaState{}
}
