package placement

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/internal/task"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/placement/meta"
	"github.com/quorate-db/quorate/placement/metapb"
	"github.com/quorate-db/quorate/placement/plan"
)

// The methods of a metapb.ControlRequest about keyspaces.
const (
	methodSetKeyspace  = "set-keyspace"
	methodDropKeyspace = "drop-keyspace"
)

// KeyspaceActions is an Actions that can make a shard a keyspace.
type KeyspaceActions interface {
	// SetKeyspace gives a shard that this node leads the rules and the stage of a keyspace. The error is
	// kv.CodeConflict only if the shard has the generation, and refuses.
	SetKeyspace(ctx context.Context, shard kv.ShardID, generation uint64, k *kvpb.Keyspace) error
}

// Keyspaces returns the keyspaces by prefix.
func (c *Control) Keyspaces(ctx context.Context) []kv.KeyspaceInfo {
	state := c.fresh(ctx)
	var out []kv.KeyspaceInfo
	for _, r := range state.Rules() {
		if r.Keyspace != nil {
			out = append(out, keyspaceInfo(state, r))
		}
	}
	return out
}

// Keyspace returns a keyspace as this node knows it. It is cheap.
func (c *Control) Keyspace(name string) (kv.KeyspaceInfo, bool) {
	state := c.agent.machine.State()
	r := state.Rule(name)
	if r.GetKeyspace() == nil {
		return kv.KeyspaceInfo{}, false
	}
	return keyspaceInfo(state, r), true
}

func keyspaceInfo(state *meta.State, r *metapb.Rule) kv.KeyspaceInfo {
	d := state.ShardOf(r.Prefix)
	return kv.KeyspaceInfo{
		Prefix: r.Prefix, Wanted: r.Keyspace.Wanted, Stage: d.GetKeyspace().GetStage(), Shard: kv.ShardID(d.GetShard()), Operation: r.Keyspace.Operation,
	}
}

// SetKeyspace creates a keyspace or changes it, and returns when its shard is as wanted. A keyspace
// that exists keeps its prefix if that is empty, and its stage if none is wanted.
func (c *Control) SetKeyspace(ctx context.Context, prefix []byte, wanted *kvpb.Keyspace) error {
	if err := c.fresh(ctx).AllowQuota(wanted.GetQuotaBytes()); err != nil {
		return err // a meta leader of an older release would not name the level
	}
	return c.changeKeyspace(ctx, &metapb.ControlRequest{Method: methodSetKeyspace,
		Keyspace: &metapb.SetKeyspace{Prefix: prefix, Wanted: wanted}})
}

// DropKeyspace begins to delete a keyspace and all its keys.
func (c *Control) DropKeyspace(ctx context.Context, name string) (kv.Operation, error) {
	if c.fresh(ctx).Level() < kv.Level3 {
		return kv.Operation{}, meta.ErrRulesNeedLevel
	}
	return c.operation(ctx, &metapb.ControlRequest{Method: methodDropKeyspace, Keyspace: &metapb.SetKeyspace{Wanted: &kvpb.Keyspace{Name: name}}})
}

// changeKeyspace sends a request to the meta leader, and waits until this node has seen the end of the
// operation that it began.
func (c *Control) changeKeyspace(ctx context.Context, req *metapb.ControlRequest) error {
	if c.fresh(ctx).Level() < kv.Level3 {
		return meta.ErrRulesNeedLevel
	}
	op, err := c.operation(ctx, req)
	if err != nil {
		return err
	}
	for {
		now := c.fresh(ctx).Operation(op.ID)
		switch state := kv.OperationState(now.GetState()); {
		case op.ID == 0, state == kv.OperationDone:
			return nil
		case state == kv.OperationFailed:
			return kv.Errorf(kv.CodeConflict, kv.OutcomeNotApplied, "%s: %s", op.Target, now.Error)
		}
		if !task.Pause(ctx, leaderPause) {
			return kv.Errorf(kv.CodeOutcomeUnknown, kv.OutcomeUnknown,
				"%s is not ready yet, and operation %d continues: repeat the request, or see `quorate problems`", op.Target, op.ID)
		}
	}
}

// keyspaceCommand returns the command for a request about a keyspace.
func keyspaceCommand(state *meta.State, req *metapb.ControlRequest) (*metapb.Command, error) {
	switch {
	case state.Level() < kv.Level3:
		return nil, meta.ErrRulesNeedLevel
	case req.Keyspace == nil:
		return nil, kv.Errorf(kv.CodeInvalid, kv.OutcomeNotApplied, "no keyspace is given")
	case req.Method == methodDropKeyspace:
		return &metapb.Command{Body: &metapb.Command_DropKeyspace{DropKeyspace: &metapb.DropKeyspace{Name: req.Keyspace.Wanted.GetName()}}}, nil
	}
	return &metapb.Command{Body: &metapb.Command_SetKeyspace{SetKeyspace: req.Keyspace}}, nil
}

// keyspace asks the leader of a shard to make it the keyspace that a step names. A new keyspace is
// given up if the shard refuses.
func (l *loop) keyspace(ctx context.Context, step plan.Step) error {
	_, err := l.ask(ctx, step.From, step.Keyspace)
	if kv.CodeOf(err) != kv.CodeConflict || step.Command == nil {
		return err
	}
	settle := proto.CloneOf(step.Command)
	settle.GetSettleKeyspace().Error = shorten(kv.AsError(err).Detail)
	return l.command(ctx, settle)
}

// doKeyspace is doShard for a keyspace.
func doKeyspace(ctx context.Context, actions Actions, in *metapb.ShardRequest) error {
	a, ok := actions.(KeyspaceActions)
	if !ok {
		return kv.Errorf(kv.CodeUnavailable, kv.OutcomeNotApplied, "this node cannot make keyspaces")
	}
	return a.SetKeyspace(ctx, kv.ShardID(in.Shard), in.Generation, in.Keyspace)
}
