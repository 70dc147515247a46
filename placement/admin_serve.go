package placement

import (
	"context"
	"slices"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/meta"
	"github.com/quorate-db/quorate/placement/metapb"
	"github.com/quorate-db/quorate/placement/plan"
)

// serve answers a request on the node that leads the meta shard.
func (c *Control) serve(ctx context.Context, req *metapb.ControlRequest) (*metapb.ControlAnswer, error) {
	in, ok := c.loop.input()
	if !ok || !c.agent.meta.IsLeader() {
		return nil, &kv.Error{Code: kv.CodeNotLeader, Outcome: kv.OutcomeNotApplied, Shard: kv.MetaShard, Leader: c.agent.meta.Leader()}
	}
	switch req.Method {
	case methodProblems:
		return &metapb.ControlAnswer{Problems: slices.Concat(*c.occupants.Load(), plan.Problems(&in))}, nil
	case methodOperations:
		return &metapb.ControlAnswer{Operations: plan.Operations(&in)}, nil
	case methodTransfer:
		step, err := plan.Transfer(&in, kv.ShardID(req.Shard), kv.NodeID(req.To))
		if err != nil || step.From == step.To {
			return &metapb.ControlAnswer{}, err
		}
		return &metapb.ControlAnswer{}, c.loop.transfer(ctx, step)
	case methodRebalance:
		return c.rebalance(ctx, in, req.On)
	case methodFinalize:
		command, err := plan.Finalize(&in)
		if command != nil {
			_, err = propose(ctx, c.agent.meta, command)
		}
		return &metapb.ControlAnswer{}, err
	case methodRemains:
		left, err := plan.Remains(&in, kv.ShardID(req.Shard))
		return &metapb.ControlAnswer{Remains: left}, err
	case methodCreateToken, methodRevokeToken:
		return c.serveTokens(ctx, req)
	case methodSplit, methodMerge, methodMove:
		if err := checkReported(in.State, req); err != nil {
			return nil, err
		}
	}
	command, err := controlCommand(&in, req)
	if err != nil {
		return nil, err
	}
	result, err := propose(ctx, c.agent.meta, command)
	if err != nil {
		return nil, err
	}
	return &metapb.ControlAnswer{Operation: result.Operation, Config: result.Config}, nil
}

// checkReported defers a request about a new shard until its leader has reported. The shard serves
// requests a moment before that, so the refusal is one that [Control.admin] retries.
func checkReported(state *meta.State, req *metapb.ControlRequest) error {
	shards := []kv.ShardID{kv.ShardID(req.Shard)}
	if right, err := state.RightOf(shards[0]); err == nil && req.Method == methodMerge {
		shards = append(shards, right)
	}
	for _, shard := range shards {
		if h := state.Shard(shard); h != nil && h.State == metapb.ShardState_SHARD_CREATING {
			return kv.Errorf(kv.CodeUnavailable, kv.OutcomeNotApplied, "shard %s has not come up yet", shard)
		}
	}
	return nil
}

// controlCommand returns the command for a request. It checks what only the meta leader knows,
// such as which nodes are alive.
func controlCommand(in *plan.Input, req *metapb.ControlRequest) (*metapb.Command, error) {
	switch req.Method {
	case methodDrain:
		state := metapb.NodeState_NODE_ACTIVE
		if req.On {
			state = metapb.NodeState_NODE_DRAINING
		}
		return &metapb.Command{Body: &metapb.Command_SetNodeState{SetNodeState: &metapb.SetNodeState{Node: req.Node, State: state}}}, nil
	case methodRemoveNode:
		return &metapb.Command{Body: &metapb.Command_RemoveNode{RemoveNode: &metapb.RemoveNode{Node: req.Node}}}, plan.CheckRemoval(in, kv.NodeID(req.Node))
	case methodSplit:
		return &metapb.Command{Body: &metapb.Command_BeginSplit{BeginSplit: &metapb.BeginSplit{Shard: req.Shard, Key: req.Key, Ordered: true}}}, nil
	case methodMerge:
		right, err := in.State.RightOf(kv.ShardID(req.Shard))
		return &metapb.Command{Body: &metapb.Command_BeginMerge{BeginMerge: &metapb.BeginMerge{
			Left: req.Shard, Right: uint64(right), Ordered: true}}}, err
	case methodMove:
		if req.Node == 0 || req.To == 0 {
			return nil, kv.Errorf(kv.CodeInvalid, kv.OutcomeNotApplied, "a move needs a node to move from and one to move to")
		}
		return &metapb.Command{Body: &metapb.Command_BeginMove{BeginMove: &metapb.BeginMove{
			Shard: req.Shard, Add: req.To, Remove: req.Node, Reason: metapb.MoveReason_MOVE_ORDERED, Ordered: true}}}, plan.CheckMove(in, kv.ShardID(req.Shard), kv.NodeID(req.To))
	case methodRecover:
		return plan.RecoverShard(in, kv.ShardID(req.Shard), req.Empty)
	case methodCancel:
		return &metapb.Command{Body: &metapb.Command_EndOperation{EndOperation: &metapb.EndOperation{
			Id: req.Id, State: string(kv.OperationCancelled)}}}, nil
	case methodSetConfig:
		if req.Config == nil {
			return nil, kv.Errorf(kv.CodeInvalid, kv.OutcomeNotApplied, "no settings are given")
		}
		return &metapb.Command{Body: &metapb.Command_SetConfig{SetConfig: req.Config}}, nil
	case methodSetRule, methodDeleteRule:
		return ruleCommand(in, req)
	case methodSetKeyspace, methodDropKeyspace:
		return keyspaceCommand(in.State, req)
	case methodNoteBackup:
		return &metapb.Command{Body: &metapb.Command_NoteBackup{NoteBackup: &metapb.NoteBackup{}}}, nil
	default:
		return nil, kv.Errorf(kv.CodeInvalid, kv.OutcomeNotApplied, "a request that this release does not know: %q", req.Method)
	}
}

// rebalance answers with the steps that even out replicas and leaders, and begins them if begin is
// set.
func (c *Control) rebalance(ctx context.Context, in plan.Input, begin bool) (*metapb.ControlAnswer, error) {
	answer := &metapb.ControlAnswer{Steps: plan.Rebalance(in)}
	if !begin {
		return answer, nil
	}
	result, err := propose(ctx, c.agent.meta, &metapb.Command{Body: &metapb.Command_BeginRebalance{BeginRebalance: &metapb.BeginRebalance{}}})
	if err != nil {
		return nil, err
	}
	answer.Operation = result.Operation
	return answer, nil
}
