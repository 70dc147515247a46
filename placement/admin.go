package placement

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/quorate-db/quorate/internal/task"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/meta"
	"github.com/quorate-db/quorate/placement/metapb"
)

// The methods of a metapb.ControlRequest.
const (
	methodDrain      = "drain"
	methodRemoveNode = "remove-node"
	methodSplit      = "split"
	methodMerge      = "merge"
	methodMove       = "move"
	methodTransfer   = "transfer"
	methodRebalance  = "rebalance"
	methodProblems   = "problems"
	methodOperations = "operations"
	methodCancel     = "cancel"
	methodSetConfig  = "set-config"
	methodNoteBackup = "note-backup"
	methodRemains    = "remains"
	methodRecover    = "recover"
	methodFinalize   = "finalize"

	methodCreateToken = "create-token"
	methodRevokeToken = "revoke-token"
)

const (
	leaderPause = 50 * time.Millisecond // between attempts to find the meta leader
	leaderWait  = 3 * time.Second       // how long it is looked for
	freshWait   = 500 * time.Millisecond
	// startWait is how long after a start the state is waited for in any case. It is empty at first, and the
	// leader may take a heartbeat timeout to contact a node that was down.
	startWait = 3 * time.Second
)

// admin sends a request to the meta leader. A request that is refused because there is no leader is
// retried for leaderWait; one that may have been carried out is not.
func (c *Control) admin(ctx context.Context, req *metapb.ControlRequest) (*metapb.ControlAnswer, error) {
	a := c.agent
	deadline := a.now().Add(leaderWait)
	for {
		answer, err := c.adminOnce(ctx, req)
		if err == nil {
			return answer, nil
		}
		e := kv.AsError(err)
		again := (e.Code == kv.CodeNotLeader || e.Code == kv.CodeUnavailable) && e.Outcome != kv.OutcomeUnknown && e.Outcome != kv.OutcomeApplied
		if !again || !a.now().Before(deadline) || !task.Pause(ctx, leaderPause) {
			if e.Code == kv.CodeNotLeader { // clients do not need to know the meta leader
				return nil, kv.Errorf(kv.CodeUnavailable, kv.OutcomeNotApplied, "this node knows no leader of the meta shard")
			}
			return nil, err
		}
	}
}

func (c *Control) adminOnce(ctx context.Context, req *metapb.ControlRequest) (*metapb.ControlAnswer, error) {
	a := c.agent
	if a.meta.IsLeader() {
		return c.serve(ctx, req)
	}
	answer, err := a.askLeader(ctx, &metapb.AdminRequest{Body: &metapb.AdminRequest_Control{Control: req}})
	if err != nil {
		return nil, err
	}
	if answer.Control == nil {
		return nil, kv.Errorf(kv.CodeInternal, kv.OutcomeUnknown, "the meta leader sent no answer")
	}
	return answer.Control, nil
}

// fresh returns the state after waiting briefly until this node has applied everything
// acknowledged before. Without a leader, it returns the state known here.
func (c *Control) fresh(ctx context.Context) *meta.State {
	c.agent.catchUp(ctx)
	return c.agent.machine.State()
}

// catchUp waits briefly until this node has applied everything that was acknowledged before, and
// reports whether it has.
func (a *agent) catchUp(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, max(freshWait, startWait-time.Since(a.started))+3*farthest(a.peers))
	defer cancel()
	err := a.meta.ReadIndex(ctx)
	if err != nil {
		a.log.Debug("answering from what is known here", "err", err)
	}
	return err == nil
}

func (c *Control) operation(ctx context.Context, req *metapb.ControlRequest) (kv.Operation, error) {
	answer, err := c.admin(ctx, req)
	if err != nil {
		return kv.Operation{}, err
	}
	return operationFromProto(answer.Operation), nil
}

// Drain moves the leaders off a node, or lets the node lead again.
func (c *Control) Drain(ctx context.Context, node kv.NodeID, on bool) error {
	_, err := c.admin(ctx, &metapb.ControlRequest{Method: methodDrain, Node: uint64(node), On: on})
	return err
}

// RemoveNode begins to move all replicas off a node, which is then forgotten.
func (c *Control) RemoveNode(ctx context.Context, node kv.NodeID) (kv.Operation, error) {
	return c.operation(ctx, &metapb.ControlRequest{Method: methodRemoveNode, Node: uint64(node)})
}

// Split begins to split a shard at key, or at a key that its leader chooses if key is empty.
func (c *Control) Split(ctx context.Context, shard kv.ShardID, key []byte) (kv.Operation, error) {
	return c.operation(ctx, &metapb.ControlRequest{Method: methodSplit, Shard: uint64(shard), Key: key})
}

// Merge begins to merge a shard with its right neighbour.
func (c *Control) Merge(ctx context.Context, shard kv.ShardID) (kv.Operation, error) {
	return c.operation(ctx, &metapb.ControlRequest{Method: methodMerge, Shard: uint64(shard)})
}

// Move begins to move a replica of a shard.
func (c *Control) Move(ctx context.Context, shard kv.ShardID, from, to kv.NodeID) (kv.Operation, error) {
	return c.operation(ctx, &metapb.ControlRequest{Method: methodMove, Shard: uint64(shard), Node: uint64(from), To: uint64(to)})
}

// TransferLeader hands a shard's leadership to the replica on a node.
func (c *Control) TransferLeader(ctx context.Context, shard kv.ShardID, to kv.NodeID) error {
	_, err := c.admin(ctx, &metapb.ControlRequest{Method: methodTransfer, Shard: uint64(shard), To: uint64(to)})
	return err
}

// Remains returns what is left of a shard that has lost its majority. It refuses if the shard may
// still go on by itself.
func (c *Control) Remains(ctx context.Context, shard kv.ShardID) (kv.Remains, error) {
	answer, err := c.admin(ctx, &metapb.ControlRequest{Method: methodRemains, Shard: uint64(shard)})
	if err != nil {
		return kv.Remains{}, err
	}
	out := kv.Remains{Node: kv.NodeID(answer.Remains.GetNode())}
	for _, r := range answer.Remains.GetReplicas() {
		out.Replicas = append(out.Replicas, kv.RemainingReplica{Node: kv.NodeID(r.Node), Lost: r.Lost, UntilMs: r.UntilMs, LostMs: r.LostMs})
	}
	return out, nil
}

// Recover begins to continue such a shard from what is left, or without any keys if that is
// nothing and empty is set.
func (c *Control) Recover(ctx context.Context, shard kv.ShardID, empty bool) (kv.Operation, error) {
	return c.operation(ctx, &metapb.ControlRequest{Method: methodRecover, Shard: uint64(shard), Empty: empty})
}

// Rebalance returns the steps that even out replicas and leaders. Unless dryRun is set, it begins
// them.
func (c *Control) Rebalance(ctx context.Context, dryRun bool) ([]kv.PlannedStep, kv.Operation, error) {
	answer, err := c.admin(ctx, &metapb.ControlRequest{Method: methodRebalance, On: !dryRun})
	if err != nil {
		return nil, kv.Operation{}, err
	}
	steps := make([]kv.PlannedStep, 0, len(answer.Steps))
	for _, s := range answer.Steps {
		steps = append(steps, kv.PlannedStep{Kind: s.Kind, Shard: kv.ShardID(s.Shard), From: kv.NodeID(s.From), To: kv.NodeID(s.To), Bytes: s.Bytes, Reason: s.Reason})
	}
	return steps, operationFromProto(answer.Operation), nil
}

// Problems returns what is wrong, the worst first. Every node returns the meta leader's list.
// Without a leader, it returns that problem and its own.
func (c *Control) Problems(ctx context.Context) ([]kv.Problem, error) {
	answer, err := c.admin(ctx, &metapb.ControlRequest{Method: methodProblems})
	switch {
	case ctx.Err() != nil:
		return nil, err
	case err != nil:
		own := problemsFromProto(c.agent.ownReport().Problems)
		for i := range own {
			own[i].Node = c.agent.self
		}
		return append([]kv.Problem{c.noMetaLeader(err)}, own...), nil
	}
	return c.withUpgradeProblem(ctx, problemsFromProto(answer.Problems)), nil
}

func problemsFromProto(problems []*metapb.Problem) []kv.Problem {
	out := make([]kv.Problem, 0, len(problems))
	for _, p := range problems {
		out = append(out, kv.Problem{Code: p.Code, Severity: kv.Severity(p.Severity), Summary: p.Summary, Help: p.Help, Command: p.Command,
			Node: kv.NodeID(p.Node), Shard: kv.ShardID(p.Shard), SinceMs: p.SinceMs})
	}
	return out
}

// noMetaLeader is the problem that hides those of other nodes.
func (c *Control) noMetaLeader(err error) kv.Problem {
	var at []string
	if st, ok := c.agent.meta.Status(); ok {
		for _, m := range st.Members {
			if n := c.agent.machine.State().Node(m.ID.Node); m.Voter && n != nil {
				at = append(at, n.Name+" at "+n.PeerAddress)
			}
		}
	}
	help := "nothing, unless it lasts longer than a few seconds"
	if len(at) > 0 {
		help = "more than half of these nodes have to run and reach each other: " + strings.Join(at, ", ")
	}
	return kv.Problem{Code: "meta-leaderless", Severity: kv.SeverityCritical, Shard: kv.MetaShard,
		Summary: "the meta shard has no leader that can be reached from here: " + kv.AsError(err).Detail, Help: help}
}

// Events returns up to limit events after a sequence number, the oldest first.
func (c *Control) Events(ctx context.Context, after uint64, limit int) ([]kv.Event, error) {
	if limit <= 0 {
		limit = meta.EventsKept
	}
	events := c.fresh(ctx).Events()
	from, _ := slices.BinarySearchFunc(events, after, func(e *metapb.Event, after uint64) int { return cmp.Or(cmp.Compare(e.Seq, after), -1) })
	var out []kv.Event
	for _, e := range events[from:min(len(events), from+limit)] {
		out = append(out, kv.Event{Seq: e.Seq, TimeMs: e.TimeMs, Kind: e.Kind, Node: kv.NodeID(e.Node), Shard: kv.ShardID(e.Shard), Detail: e.Detail})
	}
	return out, nil
}

// Operations returns the running operations and the last ones that ended, the newest first. If
// the meta shard has no leader, they lack details of their progress.
func (c *Control) Operations(ctx context.Context) ([]kv.Operation, error) {
	list := c.agent.machine.State().Operations()
	if answer, err := c.admin(ctx, &metapb.ControlRequest{Method: methodOperations}); err == nil {
		list = answer.Operations
	} else if ctx.Err() != nil {
		return nil, err
	}
	out := make([]kv.Operation, 0, len(list))
	for _, op := range slices.Backward(list) {
		out = append(out, operationFromProto(op))
	}
	return out, nil
}

// Operation returns one operation.
func (c *Control) Operation(ctx context.Context, id uint64) (kv.Operation, error) {
	all, err := c.Operations(ctx)
	if err != nil {
		return kv.Operation{}, err
	}
	for _, op := range all {
		if op.ID == id {
			return op, nil
		}
	}
	return kv.Operation{}, kv.Errorf(kv.CodeNotFound, kv.OutcomeNone, "no operation %d, or it ended long ago", id)
}

// Cancel ends a running operation, if its kind allows that.
func (c *Control) Cancel(ctx context.Context, id uint64) (kv.Operation, error) {
	return c.operation(ctx, &metapb.ControlRequest{Method: methodCancel, Id: id})
}

// Config returns the settings of the cluster.
func (c *Control) Config(ctx context.Context) (kv.ClusterConfig, error) {
	state := c.fresh(ctx)
	if state.ClusterID() == "" {
		return kv.ClusterConfig{}, kv.Errorf(kv.CodeUnavailable, kv.OutcomeNone, "this node has not joined a cluster yet")
	}
	return state.Config(), nil
}

// SetConfig replaces the settings, if their revision is still the one in config.
func (c *Control) SetConfig(ctx context.Context, config kv.ClusterConfig) (kv.ClusterConfig, error) {
	if err := meta.CheckConfig(config); err != nil {
		return kv.ClusterConfig{}, err
	}
	if err := c.allowConfig(ctx, config); err != nil {
		return kv.ClusterConfig{}, err
	}
	answer, err := c.admin(ctx, &metapb.ControlRequest{Method: methodSetConfig, Config: meta.ConfigToProto(config)})
	if err != nil {
		return kv.ClusterConfig{}, err
	}
	return meta.ConfigFromProto(answer.Config), nil
}

// NoteBackup records that a backup of all keys has just been completed.
func (c *Control) NoteBackup(ctx context.Context) error {
	_, err := c.admin(ctx, &metapb.ControlRequest{Method: methodNoteBackup})
	return err
}

func operationFromProto(o *metapb.Operation) kv.Operation {
	if o == nil {
		return kv.Operation{}
	}
	return kv.Operation{
		ID: o.Id, Kind: kv.OperationKind(o.Kind), State: kv.OperationState(o.State), Target: o.Target,
		Node: kv.NodeID(o.Node), Shard: kv.ShardID(o.Shard), StartedMs: o.StartedMs, UpdatedMs: o.UpdatedMs,
		Done: o.Done, Total: o.Total, Detail: o.Detail, Error: o.Error, Cancellable: o.Cancellable,
	}
}
