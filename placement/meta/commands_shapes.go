package meta

import (
	"bytes"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/placement/metapb"
)

// stickyMs is how long the planner keeps a boundary that an operator made: it does not merge the
// shards on either side.
const stickyMs = 24 * 60 * 60 * 1000

func (s *draft) beginSplit(c *metapb.BeginSplit, at int64) *metapb.Result {
	shard := kv.ShardID(c.GetShard())
	h := s.Shard(shard)
	switch d := h.GetCurrent(); {
	case h == nil:
		return refuse(kv.CodeNotFound, "no shard %s", shard)
	case h.State != metapb.ShardState_SHARD_ACTIVE:
		return refuse(kv.CodeConflict, "shard %s has not come up yet", shard)
	case c.Generation != 0 && c.Generation != d.Generation:
		return refuse(kv.CodeConflict, "shard %s has generation %d, not %d", shard, d.Generation, c.Generation)
	case s.IsKeyspace(d):
		return refuse(kv.CodeConflict, "shard %s is a keyspace, which is never split", shard)
	case len(c.Key) > kv.KeyBytesMax:
		return refuse(kv.CodeKeyTooLong, "a key has at most %d bytes", kv.KeyBytesMax)
	case len(c.Key) > 0 && (bytes.Equal(c.Key, d.Start) || !kv.ShardSpan(d).Contains(c.Key)):
		return refuse(kv.CodeInvalid, "shard %s cannot be split at %q: it holds the keys from %q to %q", shard, c.Key, d.Start, d.End)
	case s.changing(shard) != "":
		return refuse(kv.CodeConflict, "shard %s: %s", shard, s.changing(shard))
	case len(s.changes.splits) >= splitsMax || c.Ordered && s.RunningOperations() >= operationsRunning:
		return refuse(kv.CodeOverloaded, "too many splits or operations are under way")
	}
	p := &metapb.Split{Shard: c.Shard, Child: s.nextShard, Generation: h.Current.Generation, Key: c.Key, ByLoad: c.ByLoad, SinceMs: at}
	s.nextShard++
	var op *metapb.Operation
	if c.Ordered {
		op = s.begin(at, kv.OperationSplit, &metapb.Operation{Target: "shard " + shard.String(), Shard: c.Shard, Total: 1})
		p.Operation = op.Id
	}
	s.changes.splits = with(s.changes.splits, p, (*metapb.Split).GetShard)
	return &metapb.Result{Split: p, Operation: op, FirstShard: p.Child}
}

func (s *draft) endSplit(c *metapb.EndSplit, at int64) *metapb.Result {
	p := s.Split(kv.ShardID(c.GetShard()))
	if p == nil || p.Child != c.Child {
		return refuse(kv.CodeConflict, "that split of shard %d is over", c.GetShard())
	}
	s.changes.splits = without(s.changes.splits, p.Shard, (*metapb.Split).GetShard)
	s.end(at, p.Operation, kv.OperationFailed, c.Error)
	return &metapb.Result{Split: p}
}

// settleSplits ends the splits that a report of d completes. A split is complete when both halves
// have been reported, in either order.
func (s *draft) settleSplits(d *kvpb.ShardDescriptor, at int64) {
	for _, p := range s.changes.splits {
		if p.Shard != d.Shard && p.Child != d.Shard {
			continue
		}
		parent, child := s.Shard(kv.ShardID(p.Shard)), s.Shard(kv.ShardID(p.Child))
		if child == nil || parent.GetCurrent().GetGeneration() <= p.Generation {
			continue
		}
		s.changes.splits = without(s.changes.splits, p.Shard, (*metapb.Split).GetShard)
		s.event(at, EventSplit, 0, p.Shard, fmt.Sprintf("shard %d gave the keys from %q on to shard %d", p.Shard, child.Current.Start, p.Child))
		s.end(at, p.Operation, kv.OperationDone, "")
		if p.Operation != 0 {
			sticky := proto.CloneOf(child)
			sticky.StickyUntilMs = at + stickyMs
			s.shards = with(s.shards, sticky, shardOf)
		}
		return
	}
}

func (s *draft) beginMerge(c *metapb.BeginMerge, at int64) *metapb.Result {
	left, right := s.Shard(kv.ShardID(c.GetLeft())), s.Shard(kv.ShardID(c.GetRight()))
	changing := s.changing
	if c.FrozenIndex != 0 && !s.firstLevel() {
		changing = s.Reshaping // to unfreeze a shard does not disturb a move, which may wait for just that
	}
	switch l, r := left.GetCurrent(), right.GetCurrent(); {
	case left == nil || right == nil:
		return refuse(kv.CodeNotFound, "no shard %d or no shard %d", c.GetLeft(), c.GetRight())
	case left.State != metapb.ShardState_SHARD_ACTIVE || right.State != metapb.ShardState_SHARD_ACTIVE:
		return refuse(kv.CodeConflict, "shards %d and %d have not both come up yet", c.Left, c.Right)
	case len(l.End) == 0 || !bytes.Equal(l.End, r.Start):
		return refuse(kv.CodeConflict, "shard %d does not begin where shard %d ends", c.Right, c.Left)
	case c.FrozenIndex == 0 && s.IsRuleEnd(r.Start):
		return refuse(kv.CodeConflict, "shards %d and %d stay apart: the prefix of a rule or a keyspace begins or ends between them", c.Left, c.Right)
	case changing(kv.ShardID(c.Left)) != "":
		return refuse(kv.CodeConflict, "shard %d: %s", c.Left, changing(kv.ShardID(c.Left)))
	case changing(kv.ShardID(c.Right)) != "":
		return refuse(kv.CodeConflict, "shard %d: %s", c.Right, changing(kv.ShardID(c.Right)))
	case len(s.changes.merges) >= mergesMax || c.Ordered && s.RunningOperations() >= operationsRunning:
		return refuse(kv.CodeOverloaded, "too many merges or operations are under way")
	}
	m := &metapb.Merge{Left: c.Left, Right: c.Right, Stage: metapb.MergeStage_MERGE_ALIGNING, SinceMs: at, StageSinceMs: at}
	if c.FrozenIndex != 0 {
		m.Stage, m.FrozenIndex, m.Why = metapb.MergeStage_MERGE_REFUSING, c.FrozenIndex, "it was frozen for an unknown merge"
	}
	m.LeftGeneration, m.RightGeneration = left.Current.Generation, right.Current.Generation
	var op *metapb.Operation
	if c.Ordered {
		op = s.begin(at, kv.OperationMerge, &metapb.Operation{
			Target: fmt.Sprintf("shards %d and %d", c.Left, c.Right), Shard: c.Left, Total: 1, Cancellable: true,
		})
		m.Operation = op.Id
	}
	s.changes.merges = with(s.changes.merges, m, (*metapb.Merge).GetLeft)
	return &metapb.Result{Operation: op}
}

// Aligned reports whether both shards have voters on the same nodes and no other
// members.
func Aligned(a, b *kvpb.ShardDescriptor) bool {
	if len(a.GetReplicas()) != len(b.GetReplicas()) {
		return false
	}
	for _, r := range a.GetReplicas() {
		if r.Role != kvpb.ReplicaRole_ROLE_VOTER || ReplicaOf(b, r.Node).GetRole() != kvpb.ReplicaRole_ROLE_VOTER {
			return false
		}
	}
	return true
}

// advanceMerge moves a merge to its next stage, or abandons it.
func (s *draft) advanceMerge(c *metapb.AdvanceMerge, at int64) *metapb.Result {
	m := found(s.changes.merges, c.GetLeft(), (*metapb.Merge).GetLeft)
	if m == nil || m.Right != c.Right || m.Stage != c.From {
		return refuse(kv.CodeConflict, "the merge of shards %d and %d is not at that stage", c.GetLeft(), c.GetRight())
	}
	const (
		aligning, freezing = metapb.MergeStage_MERGE_ALIGNING, metapb.MergeStage_MERGE_FREEZING
		frozen, refusing   = metapb.MergeStage_MERGE_FROZEN, metapb.MergeStage_MERGE_REFUSING
		unfreezing, ended  = metapb.MergeStage_MERGE_UNFREEZING, metapb.MergeStage_MERGE_ENDED
	)
	left, right := s.Shard(kv.ShardID(m.Left)).GetCurrent(), s.Shard(kv.ShardID(m.Right)).GetCurrent()
	type change struct{ from, to metapb.MergeStage }
	switch (change{c.From, c.To}) {
	case change{aligning, freezing}:
		if !Aligned(left, right) || s.Move(kv.ShardID(m.Right)) != nil {
			return refuse(kv.CodeConflict, "shards %d and %d have their replicas on different nodes", m.Left, m.Right)
		}
	case change{freezing, frozen}:
		if c.FrozenIndex == 0 {
			return refuse(kv.CodeInvalid, "frozen at no index")
		}
	case change{aligning, ended}, change{freezing, refusing}, change{frozen, refusing}, change{refusing, unfreezing}, change{unfreezing, ended}:
	default:
		return refuse(kv.CodeInvalid, "a merge does not go from %s to %s", c.From, c.To)
	}
	m = proto.CloneOf(m)
	m.Stage, m.StageSinceMs = c.To, at
	if m.Why == "" && (c.To == refusing || c.To == ended) {
		m.Why = c.Why
	}
	if c.FrozenIndex != 0 {
		m.FrozenIndex = c.FrozenIndex
	}
	if c.To != ended {
		s.changes.merges = with(s.changes.merges, m, (*metapb.Merge).GetLeft)
		return &metapb.Result{}
	}
	s.changes.merges = without(s.changes.merges, m.Left, (*metapb.Merge).GetLeft)
	s.event(at, EventMergeRefused, 0, m.Left, fmt.Sprintf("shards %d and %d stay apart: %s", m.Left, m.Right, m.Why))
	state := kv.OperationFailed
	if m.Why == whyCancelled {
		state = kv.OperationCancelled
	}
	s.end(at, m.Operation, state, m.Why)
	return &metapb.Result{}
}

// whyCancelled is the reason for abandoning a merge whose operation was cancelled.
const whyCancelled = "cancelled"

// settleMerge updates the generations that a merge expects while its shards are only being aligned.
// A merge ends in retire.
func (s *draft) settleMerge(d *kvpb.ShardDescriptor, at int64) {
	m := s.Merge(kv.ShardID(d.Shard))
	if m == nil || m.Stage != metapb.MergeStage_MERGE_ALIGNING {
		return
	}
	left, right := s.Shard(kv.ShardID(m.Left)).GetCurrent(), s.Shard(kv.ShardID(m.Right)).GetCurrent()
	if left.GetGeneration() != m.LeftGeneration || right.GetGeneration() != m.RightGeneration {
		// The range was changed without the meta shard; nothing is frozen yet.
		s.changes.merges = without(s.changes.merges, m.Left, (*metapb.Merge).GetLeft)
		s.end(at, m.Operation, kv.OperationFailed, "a shard changed its range meanwhile")
	}
}

// retire forgets a shard that by has absorbed or recovered, together with the changes under way for
// it, and records that it is gone.
func (s *draft) retire(shard uint64, by *kvpb.ShardDescriptor, at int64) {
	if m := s.Move(kv.ShardID(shard)); m != nil {
		s.end(at, m.Operation, kv.OperationFailed, "the shard was merged away")
	}
	if p := s.Split(kv.ShardID(shard)); p != nil {
		s.end(at, p.Operation, kv.OperationFailed, "the shard was merged away")
	}
	s.changes.moves = without(s.changes.moves, shard, (*metapb.Move).GetShard)
	s.changes.splits = without(s.changes.splits, shard, (*metapb.Split).GetShard)
	s.changes.merges = slices.DeleteFunc(slices.Clone(s.changes.merges), func(m *metapb.Merge) bool {
		if m.Left != shard && m.Right != shard {
			return false
		}
		if m.Right == shard && m.Left == by.Shard {
			s.end(at, m.Operation, kv.OperationDone, "")
		} else {
			s.end(at, m.Operation, kv.OperationFailed, "a shard was merged into another one")
		}
		return true
	})
	s.noteRetired(shard, by)
	if !s.recovered(shard, by, at) {
		s.event(at, EventMerge, 0, by.Shard, fmt.Sprintf("shard %d absorbed shard %d", by.Shard, shard))
	}
}

func (s *draft) noteRetired(shard uint64, by *kvpb.ShardDescriptor) {
	retired := with(s.changes.retired, &metapb.Retired{Shard: shard, Into: by.Shard, Generation: by.Generation}, (*metapb.Retired).GetShard)
	s.changes.retired = retired[max(0, len(retired)-retiredKept):]
}
