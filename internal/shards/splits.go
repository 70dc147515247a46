package shards

import (
	"bytes"
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/placement"
	"github.com/quorate-db/quorate/raftnode"
)

// splitAttempts bounds how often a split is prepared again after a concurrent change.
const splitAttempts = 3

// propose has a change of a shard's range applied.
func propose(ctx context.Context, r *raftnode.Replica, kind kvpb.CommandKind, change *kvpb.ShapeChange) (*kvpb.Result, error) {
	data, err := proto.Marshal(&kvpb.Command{Kind: kind, Shape: change})
	if err != nil {
		return nil, err
	}
	apply := r.ProposeLast
	if kind != kvpb.CommandKind_COMMAND_FREEZE {
		apply = func(ctx context.Context, data []byte) ([]byte, error) { return r.Propose(ctx, data, 1) }
	}
	answer, err := apply(ctx, data)
	if err != nil {
		return nil, err
	}
	var result kvpb.Result
	if err := proto.Unmarshal(answer, &result); err != nil {
		return nil, kv.Errorf(kv.CodeInternal, kv.OutcomeUnknown, "shard %s: cannot decode the result of %s: %w", r.ID().Shard, kind, err)
	}
	return &result, refusal(r.ID().Shard, kind, &result)
}

// refusal returns the error for a result that is not OK. Such a command was not applied.
func refusal(shard kv.ShardID, kind kvpb.CommandKind, result *kvpb.Result) error {
	code := kv.CodeInternal
	switch result.Status {
	case kvpb.Status_STATUS_OK:
		return nil
	case kvpb.Status_STATUS_CONFLICT, kvpb.Status_STATUS_WRONG_SHARD, kvpb.Status_STATUS_FROZEN:
		code = kv.CodeConflict
	case kvpb.Status_STATUS_REJECTED, kvpb.Status_STATUS_NOT_READY, kvpb.Status_STATUS_LOCKED:
		code = kv.CodeUnavailable
	case kvpb.Status_STATUS_BAD_COMMAND:
		code = kv.CodeInvalid
	case kvpb.Status_STATUS_CORRUPT:
		code = kv.CodeCorrupt
	}
	e := kv.Errorf(code, kv.OutcomeNotApplied, "shard %s refuses %s: %s %s", shard, kind, result.Status, result.Detail)
	e.Shard = shard
	return e
}

// Split implements placement.Actions.
func (a controlActions) Split(ctx context.Context, order placement.SplitOrder) error {
	r, m, err := a.leader(order.Shard)
	if err != nil {
		return err
	}
	for attempt := 1; ; attempt++ {
		err := a.splitOnce(ctx, r, m, order)
		if kv.CodeOf(err) != kv.CodeConflict || attempt == splitAttempts {
			return err
		}
		if d := m.Descriptor(); d.Generation != order.Generation {
			return err // it will not become better
		}
	}
}

func (a controlActions) splitOnce(ctx context.Context, r *raftnode.Replica, m Machine, order placement.SplitOrder) error {
	d := m.Descriptor()
	if d.Generation != order.Generation {
		if kv.ShardID(m.sibling().GetShard()) == order.Child {
			return nil // an earlier call did it
		}
		return conflict(order.Shard, "it is of generation %d, not %d", d.Generation, order.Generation)
	}
	key, err := a.splitKey(ctx, m, d, order)
	if err != nil {
		return err
	}
	prepare, err := propose(ctx, r, kvpb.CommandKind_COMMAND_SPLIT_PREPARE, &kvpb.ShapeChange{Generation: order.Generation, SplitKey: key})
	if err != nil {
		return err
	}
	counted, prepared, figures, err := m.CountRight(ctx)
	if err != nil {
		return err
	}
	if prepared != prepare.Index || !bytes.Equal(counted, key) {
		return conflict(order.Shard, "another split was prepared")
	}
	members, configIndex, err := r.AppliedMembers()
	if err != nil {
		return err
	}
	child, config := childOf(order.Child, members)
	_, err = propose(ctx, r, kvpb.CommandKind_COMMAND_SPLIT, &kvpb.ShapeChange{
		Generation: order.Generation, ConfigIndex: configIndex, SplitKey: key,
		PreparedIndex: prepared, Right: figures, Child: child, ChildConfig: config,
	})
	if err != nil {
		return err
	}
	proposeEmpty(ctx, r)
	return nil
}

// splitKey returns the key that an order names, or chooses one.
func (a controlActions) splitKey(ctx context.Context, m Machine, d *kvpb.ShardDescriptor, order placement.SplitOrder) ([]byte, error) {
	switch {
	case len(order.Key) > 0:
		if bytes.Equal(order.Key, d.Start) || !kv.ShardSpan(d).Contains(order.Key) {
			return nil, conflict(order.Shard, "it does not go on from %q to either side", order.Key)
		}
		return order.Key, nil
	case order.ByLoad:
		return a.set.loads.SplitKey(d)
	}
	key, ok, err := m.SplitKey(ctx)
	if err == nil && !ok {
		err = conflict(order.Shard, "it holds no two keys to split between")
	}
	return key, err
}

// childOf returns the descriptor and the configuration of a new shard with a replica beside
// each of the parent's. The replicas keep their roles.
func childOf(shard kv.ShardID, parents []kv.Member) (*kvpb.ShardDescriptor, []byte) {
	members := slices.Clone(parents)
	for i := range members {
		members[i].ID = kv.ServerID{Node: members[i].ID.Node, Shard: shard, Incarnation: 1}
	}
	return &kvpb.ShardDescriptor{Shard: uint64(shard), Replicas: kv.DescribeMembers(members)}, raftnode.EncodeMembers(members)
}

// proposeEmpty proposes a command that changes nothing. It informs followers that the entries before
// it are committed, without waiting for the next write or heartbeat.
func proposeEmpty(ctx context.Context, r *raftnode.Replica) {
	data, err := proto.Marshal(&kvpb.Command{Kind: kvpb.CommandKind_COMMAND_SWEEP, Sweep: &kvpb.SweepArgs{MaxItems: 1}})
	if err == nil {
		_, _ = r.Propose(ctx, data, 1) // followers also learn it from the next write or heartbeat
	}
}
