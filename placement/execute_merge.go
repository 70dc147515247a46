package placement

import (
	"context"
	"errors"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/quorate-db/quorate/internal/task"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/placement/metapb"
	"github.com/quorate-db/quorate/placement/plan"
)

// A frozen shard answers no requests, so the steps of a merge wait only briefly and are soon repeated. A
// merge needs every replica: it is abandoned as soon as one does not answer, long before its node counts
// as dead.
const (
	// frozenPoll is how often replicas are asked whether they have frozen, and frozenAsk how long one
	// may take to answer.
	frozenPoll = 20 * time.Millisecond
	frozenAsk  = time.Second
	// mergeAsk is how long a leader may take for a step. If the step takes effect later, reports or
	// the next attempt show that.
	mergeAsk = 1500 * time.Millisecond
	// mergeRetry is the pause after a step has failed.
	mergeRetry = 200 * time.Millisecond
)

// errSilent marks the error of a replica that did not answer.
var errSilent = errors.New("a replica did not answer")

func (l *loop) askMerge(ctx context.Context, step plan.Step, req *metapb.ShardRequest) (*metapb.AdminAnswer, error) {
	ctx, cancel := context.WithTimeout(ctx, mergeAsk+3*farthest(l.peers))
	defer cancel()
	return l.ask(ctx, step.From, req)
}

// freeze freezes the right shard if all of its replicas answer.
func (l *loop) freeze(ctx context.Context, step plan.Step) error {
	m := step.Merge
	if err := l.awaitFrozen(ctx, m, l.machine.State().Shard(kv.ShardID(m.Right)).GetCurrent()); err != nil {
		return l.abandonIfSilent(ctx, m, err)
	}
	answer, err := l.askMerge(ctx, step, &metapb.ShardRequest{
		Action: metapb.ShardAction_SHARD_FREEZE, Shard: m.Right, Other: m.Left, Generation: m.RightGeneration,
	})
	if err != nil {
		return err
	}
	return l.command(ctx, plan.AdvanceMerge(m, metapb.MergeStage_MERGE_FROZEN, answer.Index, ""))
}

// absorb waits until every replica of the right shard has frozen, and then has the left one take it
// over. The left shard's next report shows that it did.
func (l *loop) absorb(ctx context.Context, step plan.Step) error {
	m := step.Merge
	if err := l.awaitFrozen(ctx, m, step.Right); err != nil {
		return l.abandonIfSilent(ctx, m, err)
	}
	_, err := l.askMerge(ctx, step, &metapb.ShardRequest{
		Action: metapb.ShardAction_SHARD_ABSORB, Shard: m.Left, Generation: m.LeftGeneration, Right: step.Right, FrozenIndex: m.FrozenIndex,
	})
	return err
}

func (l *loop) abandonIfSilent(ctx context.Context, m *metapb.Merge, err error) error {
	if !errors.Is(err, errSilent) {
		return err
	}
	return l.command(ctx, plan.AdvanceMerge(m, metapb.MergeStage_MERGE_REFUSING, 0, errSilent.Error()))
}

// awaitFrozen returns when every replica of the right shard has answered and, once the merge is past the
// freeze, has applied that (protocols.md rule 12: merges freeze before they absorb).
func (l *loop) awaitFrozen(ctx context.Context, m *metapb.Merge, right *kvpb.ShardDescriptor) error {
	group, ctx := errgroup.WithContext(ctx)
	for _, r := range right.GetReplicas() {
		group.Go(func() error { return l.awaitFrozenOn(ctx, kv.NodeID(r.Node), m) })
	}
	return group.Wait()
}

func (l *loop) awaitFrozenOn(ctx context.Context, node kv.NodeID, m *metapb.Merge) error {
	for {
		askCtx, cancel := context.WithTimeout(ctx, frozenAsk+farthest(l.peers))
		answer, err := l.ask(askCtx, node, &metapb.ShardRequest{Action: metapb.ShardAction_SHARD_FROZEN, Shard: m.Right})
		cancel()
		switch code := kv.CodeOf(err); {
		case code == kv.CodeUnavailable, code == kv.CodeOutcomeUnknown:
			return errors.Join(errSilent, err)
		case err != nil:
			return err
		case m.Stage == metapb.MergeStage_MERGE_FREEZING || answer.Index == m.FrozenIndex:
			return nil
		}
		if !task.Pause(ctx, frozenPoll) {
			return kv.Errorf(kv.CodeUnavailable, kv.OutcomeNotApplied, "node %s has not frozen shard %d yet", node, m.Right)
		}
	}
}

func (l *loop) refuse(ctx context.Context, step plan.Step) error {
	m := step.Merge
	if _, err := l.askMerge(ctx, step, &metapb.ShardRequest{
		Action: metapb.ShardAction_SHARD_REFUSE_ABSORB, Shard: m.Left, Generation: m.LeftGeneration,
	}); err != nil {
		return err
	}
	return l.command(ctx, plan.AdvanceMerge(m, metapb.MergeStage_MERGE_UNFREEZING, 0, ""))
}

func (l *loop) unfreeze(ctx context.Context, step plan.Step) error {
	m := step.Merge
	if _, err := l.askMerge(ctx, step, &metapb.ShardRequest{
		Action: metapb.ShardAction_SHARD_UNFREEZE, Shard: m.Right, FrozenIndex: m.FrozenIndex,
	}); err != nil {
		return err
	}
	return l.command(ctx, plan.AdvanceMerge(m, metapb.MergeStage_MERGE_ENDED, 0, m.Why))
}

// freezing reports whether a merge may have frozen a shard. Reports are then more frequent, because the
// next step waits for them.
func (a *agent) freezing() bool {
	return slices.ContainsFunc(a.machine.State().Merges(), func(m *metapb.Merge) bool {
		return m.Stage != metapb.MergeStage_MERGE_ALIGNING
	})
}
