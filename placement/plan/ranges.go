package plan

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/placement/meta"
	"github.com/quorate-db/quorate/placement/metapb"
)

const (
	splitsAtOnce = 8
	mergesMost   = 8 // of the planner's own, at once
	// splitMax is how long a split may take before it is abandoned, beyond the time to read the shard.
	splitMax = 5 * time.Minute
	// alignMax is how long a merge may wait for its shards to have their replicas on
	// the same nodes, beyond the time to copy them.
	alignMax = 30 * time.Minute
	// coldShare: shards merge if together they take less than such a part of what
	// would split them; coldLoad counts if nothing splits by load.
	coldShare = 4
	coldLoad  = 100.0
)

// carrySplits asks the leaders to carry out the splits under way.
func (v *clusterView) carrySplits() {
	for _, c := range v.in.State.Splits() {
		s := v.shard(c.Shard)
		if s == nil {
			continue
		}
		done := s.record.Current.Generation > c.Generation // its child's report is all that is missing
		switch {
		case v.under(splitKey(c), c.SinceMs) > splitMax+2*ReadTime(s.bytes):
			why := "it was not carried out in time"
			v.propose(StepEndSplit, s, &metapb.Command{Body: &metapb.Command_EndSplit{
				EndSplit: &metapb.EndSplit{Shard: c.Shard, Child: c.Child, Error: why}}}, why, "give up the split of shard "+s.id.String())
		case !done && s.leader != nil:
			v.steps = append(v.steps, Step{Kind: StepSplit, Shard: s.id, From: kv.NodeID(s.leader.node.Id), Split: c, Bytes: s.bytes})
		}
	}
}

// age returns how long ago a timestamp of the meta shard was.
func (v *clusterView) age(ms int64) time.Duration { return v.in.Now.Sub(time.UnixMilli(ms)) }

// ChangeKey names a split or a merge that is under way, or one stage of a merge.
type ChangeKey struct {
	id    uint64 // the child's, the right shard's
	merge bool
	stage metapb.MergeStage // 0: all of it
}

func splitKey(c *metapb.Split) ChangeKey { return ChangeKey{id: c.Child} }
func mergeKey(m *metapb.Merge) ChangeKey { return ChangeKey{id: m.Right, merge: true} }
func stageKey(m *metapb.Merge) ChangeKey {
	return ChangeKey{id: m.Right, merge: true, stage: m.Stage + 1}
}

// Underway returns the changes under way in a state, and since when the caller has known each
// of them: now, or since the time in known, an earlier result.
func Underway(known map[ChangeKey]time.Time, state *meta.State, now time.Time) map[ChangeKey]time.Time {
	seen := map[ChangeKey]time.Time{}
	note := func(key ChangeKey) {
		since, ok := known[key]
		if !ok {
			since = now
		}
		seen[key] = since
	}
	for _, c := range state.Splits() {
		note(splitKey(c))
	}
	for _, m := range state.Merges() {
		note(mergeKey(m))
		note(stageKey(m))
	}
	return seen
}

// under returns how long a change has been under way, given its timestamp in the meta shard.
// The timestamp may lie in the future if the clock of an earlier leader was wrong, so the
// result is at least as long as this node has known of the change.
func (v *clusterView) under(key ChangeKey, ms int64) time.Duration {
	age := v.age(ms)
	if since, ok := v.in.Seen[key]; ok {
		age = max(age, v.in.Now.Sub(since))
	}
	return age
}

// planSplits begins to split the shards that are too large, and those that take
// much more than their share of the load.
func (v *clusterView) planSplits(atOnce int) {
	under := len(v.in.State.Splits())
	total, nodes := 0.0, 0
	for i := range v.shards {
		total += v.shards[i].load
	}
	for _, n := range v.nodes {
		if n.target {
			nodes++
		}
	}
	for i := range v.shards {
		s := &v.shards[i]
		if under >= atOnce {
			return
		}
		if s.busy || s.leader == nil || v.in.State.IsKeyspace(s.record.Current) {
			continue
		}
		large := v.sizes.split > 0 && s.bytes > v.sizes.split && !v.sizes.unknown
		hot := v.cfg.SplitLoad > 0 && s.load > v.cfg.SplitLoad && nodes > 1 && s.load*float64(nodes) > total &&
			v.in.Now.Sub(v.in.Leads[s.id].Since) >= hotAfter && v.splitHelps(s)
		if !large && !hot {
			continue
		}
		why := fmt.Sprintf("it holds %d MiB", s.bytes>>20)
		if !large {
			why = fmt.Sprintf("it takes %.0f of %.0f operations a second", s.load, total)
		}
		step := Step{Kind: StepBeginSplit, Shard: s.id, Why: why, Text: "split shard " + s.id.String() + ": " + why}
		if v.in.Busy[step.Key()] {
			continue
		}
		step.Command = &metapb.Command{Body: &metapb.Command_BeginSplit{BeginSplit: &metapb.BeginSplit{
			Shard: uint64(s.id), Generation: s.record.Current.Generation, ByLoad: !large}}}
		s.busy = true
		under++
		v.steps = append(v.steps, step)
	}
}

// carryMerges plans the next step of each merge under way (decision 0011).
func (v *clusterView) carryMerges() {
	for _, m := range v.in.State.Merges() {
		left, right := v.shard(m.Left), v.shard(m.Right)
		if left == nil || right == nil {
			continue
		}
		switch m.Stage {
		case metapb.MergeStage_MERGE_ALIGNING:
			v.align(m, left, right)
		case metapb.MergeStage_MERGE_FREEZING:
			v.freeze(m, right)
		case metapb.MergeStage_MERGE_FROZEN:
			v.absorb(m, left, right)
		case metapb.MergeStage_MERGE_REFUSING:
			v.refuse(m, left, right)
		case metapb.MergeStage_MERGE_UNFREEZING:
			v.unfreeze(m, right)
		}
	}
	v.unfreezeStrays()
}

func (v *clusterView) advance(m *metapb.Merge, s *shardView, to metapb.MergeStage, why string) {
	text := fmt.Sprintf("the merge of shards %d and %d goes on", m.Left, m.Right)
	if why != "" {
		text = fmt.Sprintf("give up the merge of shards %d and %d: %s", m.Left, m.Right, why)
	}
	v.propose(StepAdvanceMerge, s, AdvanceMerge(m, to, 0, why), why, text)
}

// AdvanceMerge returns the command that moves a merge to another stage.
func AdvanceMerge(m *metapb.Merge, to metapb.MergeStage, index uint64, why string) *metapb.Command {
	return &metapb.Command{Body: &metapb.Command_AdvanceMerge{AdvanceMerge: &metapb.AdvanceMerge{
		Left: m.Left, Right: m.Right, From: m.Stage, To: to, FrozenIndex: index, Why: why}}}
}

// align moves the right shard's replicas, one by one, to the nodes of the left one's. Once they
// are on the same nodes and healthy, the merge enters its next stage.
func (v *clusterView) align(m *metapb.Merge, left, right *shardView) {
	l, r := left.record.Current, right.record.Current
	switch {
	case v.under(mergeKey(m), m.SinceMs) > alignMax+time.Duration(len(l.Replicas))*v.copyTime(right):
		v.advance(m, right, metapb.MergeStage_MERGE_ENDED, "their replicas were not on the same nodes in time")
		return
	case v.in.State.IsRuleEnd(r.Start):
		v.advance(m, right, metapb.MergeStage_MERGE_ENDED, "the prefix of a rule or a keyspace now begins or ends between them")
		return
	case v.in.State.Move(right.id) != nil:
		return
	}
	for _, s := range []*shardView{left, right} { // repairs come first
		why := ""
		if _, bad, _, _ := v.sort(s); len(bad) > 0 {
			why = "a replica to be replaced"
		} else if d := s.record.Current; meta.Voters(d) != len(d.Replicas) {
			why = "a replica without a vote"
		} else if s == left && s.rule.misplaced(s.nodes) {
			why = "a replica that its rule wants elsewhere"
		}
		if why != "" {
			v.advance(m, right, metapb.MergeStage_MERGE_ENDED, fmt.Sprintf("shard %s has %s", s.id, why))
			return
		}
	}
	if meta.Aligned(l, r) {
		if left.leader != nil && right.leader != nil && v.allCaughtUp(left) && v.allCaughtUp(right) {
			v.advance(m, right, metapb.MergeStage_MERGE_FREEZING, "")
		}
		return
	}
	var add, remove *nodeView
	for _, x := range l.Replicas {
		if n := v.byID[x.Node]; meta.ReplicaOf(r, x.Node) == nil && n != nil {
			add = n
			break
		}
	}
	for _, x := range r.Replicas {
		if n := v.byID[x.Node]; meta.ReplicaOf(l, x.Node) == nil && n != nil {
			remove = n
			break
		}
	}
	switch {
	case right.leader == nil || add != nil && (!v.mayMove(add) || v.movesExhausted() || !add.fits(right.bytes)):
	case add != nil && !add.target:
		v.advance(m, right, metapb.MergeStage_MERGE_ENDED, "node "+add.node.Name+" takes no replicas now")
	case add != nil || remove != nil && v.quorumWithout(right, remove.node.Id, 0):
		v.begin(right, add, remove, metapb.MoveReason_MOVE_ALIGN)
	}
}

// allCaughtUp reports whether every member of a shard lives and has caught up.
func (v *clusterView) allCaughtUp(s *shardView) bool {
	for _, r := range s.record.Current.Replicas {
		n := v.byID[r.Node]
		if n == nil || !n.alive || !v.caughtUp(s, r) {
			return false
		}
	}
	return true
}

// abandonIfLate abandons a merge if its right shard has been frozen for too long, because a frozen shard
// answers no requests.
func (v *clusterView) abandonIfLate(m *metapb.Merge, s *shardView) bool {
	if v.under(stageKey(m), m.StageSinceMs) <= freezeMax+StageTrips*v.in.Farthest {
		return false
	}
	v.advance(m, s, metapb.MergeStage_MERGE_REFUSING, "a replica or its leader did not answer in time")
	return true
}

func (v *clusterView) freeze(m *metapb.Merge, right *shardView) {
	if !v.abandonIfLate(m, right) && right.leader != nil {
		v.mergeStep(StepFreeze, m, right)
	}
}

func (v *clusterView) absorb(m *metapb.Merge, left, right *shardView) {
	if !v.abandonIfLate(m, right) && left.leader != nil {
		v.mergeStep(StepAbsorb, m, left)
		v.steps[len(v.steps)-1].Right = right.record.Current
	}
}

func (v *clusterView) mergeStep(kind StepKind, m *metapb.Merge, s *shardView) {
	v.steps = append(v.steps, Step{Kind: kind, Shard: s.id, From: kv.NodeID(s.leader.node.Id), Merge: m,
		Text: fmt.Sprintf("%s, for the merge of shards %d and %d", kind, m.Left, m.Right)})
}

// refuse raises the left shard's generation, unless a report shows that it is
// above the merge's already while the range is the old one.
func (v *clusterView) refuse(m *metapb.Merge, left, right *shardView) {
	switch {
	case left.record.Current.Generation > m.LeftGeneration && !covers(left.record.Current, right.record.Current):
		v.advance(m, left, metapb.MergeStage_MERGE_UNFREEZING, "")
	case left.leader != nil:
		v.mergeStep(StepRefuse, m, left)
	}
}

// covers reports whether a holds the first key of c.
func covers(a, c *kvpb.ShardDescriptor) bool {
	return kv.ShardSpan(a).Contains(c.Start)
}

func (v *clusterView) unfreeze(m *metapb.Merge, right *shardView) {
	if right.leader == nil {
		return
	}
	report := v.in.replicaReport(kv.NodeID(right.leader.node.Id), right.id)
	if report.GetFrozenIndex() == 0 && v.under(stageKey(m), m.StageSinceMs) > 3*ReportEvery {
		v.advance(m, right, metapb.MergeStage_MERGE_ENDED, m.Why) // it is not frozen any more: a request to freeze it that came late would show by now
		return
	}
	m = proto.CloneOf(m)
	if m.FrozenIndex == 0 {
		m.FrozenIndex = report.GetFrozenIndex()
	}
	if m.FrozenIndex == 0 {
		return
	}
	v.mergeStep(StepUnfreeze, m, right)
}

// unfreezeStrays unfreezes shards that are frozen although no merge is under way: a request to
// freeze them came late. A move of the shard does not stop it: no replica joins a frozen shard. Nor
// does it matter if the shard that was to absorb it has split or merged since: the left neighbour
// does for it.
func (v *clusterView) unfreezeStrays() {
	for l, r := range v.in.State.Neighbours() {
		left, s := v.shard(uint64(l)), v.shard(uint64(r))
		if left == nil || s == nil || left.leader == nil || s.leader == nil || v.in.State.Reshaping(l) != "" || v.in.State.Reshaping(r) != "" {
			continue
		}
		since := v.in.Leads[r].FrozenSince
		report := v.in.replicaReport(kv.NodeID(s.leader.node.Id), r)
		if since.IsZero() || v.in.Now.Sub(since) < strayAfter || report.GetFrozenIndex() == 0 {
			continue
		}
		s.busy, left.busy = true, true
		v.propose(StepBeginMerge, s, &metapb.Command{Body: &metapb.Command_BeginMerge{BeginMerge: &metapb.BeginMerge{
			Left: uint64(l), Right: uint64(r), FrozenIndex: report.FrozenIndex}}}, "",
			"let shard "+s.id.String()+" go on: it is frozen for no merge that is known")
	}
}

// mergesAtOnce returns how many merges of its own the planner runs. A cluster with too many shards
// may need thousands, and the limits of moves bound what they copy.
func (v *clusterView) mergesAtOnce() int {
	if v.sizes.crowded {
		return mergesMost
	}
	return 1
}

// planMerges begins to merge small, cold neighbours, first those that need the least copying. Three
// rules keep shards from splitting and merging in turns: the result is well below what would split, by
// size and by load; neither shard has changed for a while; and the cluster keeps at least its initial
// number of shards.
func (v *clusterView) planMerges(atOnce int) {
	s := v.in.State
	if v.sizes.merge == 0 || !v.balancing() || v.in.Goal.Active() {
		return
	}
	left := min(atOnce, v.freeShards()-len(s.Settings().SplitPoints)-1) - len(s.Merges())
	if left <= 0 {
		return
	}
	pairs := v.smallPairs()
	slices.SortStableFunc(pairs, func(a, b pair) int { return cmp.Compare(a.copied, b.copied) })
	for _, p := range pairs {
		if !v.isStable(p.left) || !v.isStable(p.right) { // this is what takes long
			continue
		}
		p.left.busy, p.right.busy = true, true
		v.steps = append(v.steps, Step{
			Kind: StepBeginMerge, Shard: p.left.id, Why: "both are small and cold",
			Text: fmt.Sprintf("merge shards %s and %s: both are small and cold", p.left.id, p.right.id),
			Command: &metapb.Command{Body: &metapb.Command_BeginMerge{BeginMerge: &metapb.BeginMerge{
				Left: uint64(p.left.id), Right: uint64(p.right.id)}}},
		})
		if left--; left == 0 {
			return
		}
	}
}

// pair is two neighbours, and the bytes that have to be copied before they can merge.
type pair struct {
	left, right *shardView
	copied      int64
}

// smallPairs returns the neighbours that are small and cold, and whose nodes have room for a merge.
func (v *clusterView) smallPairs() []pair {
	cold := coldLoad
	if v.cfg.SplitLoad > 0 {
		cold = v.cfg.SplitLoad / coldShare
	}
	var pairs []pair
	for l, r := range v.in.State.Neighbours() {
		left, right := v.shard(uint64(l)), v.shard(uint64(r))
		if left == nil || right == nil || left.bytes+right.bytes >= v.sizes.merge || left.load+right.load >= cold ||
			!bytes.Equal(left.record.Current.End, right.record.Current.Start) || v.age(right.record.StickyUntilMs) < 0 ||
			v.in.State.IsRuleEnd(right.record.Current.Start) {
			continue
		}
		if left.keepsRange(v.sizes.crowded) || right.keepsRange(v.sizes.crowded) {
			continue
		}
		p, room := pair{left: left, right: right}, true
		for _, n := range left.nodes {
			if !right.holds(n) {
				p.copied += right.bytes
				room = room && (right.bytes < bytesLeast || n.fits(right.bytes))
			}
		}
		if room {
			pairs = append(pairs, p)
		}
	}
	return pairs
}

// isStable reports whether a shard has not changed lately and all of its replicas are healthy. A
// shard with a copy that waits for its vote cannot merge.
func (v *clusterView) isStable(s *shardView) bool {
	return !s.busy && !s.rule.misplaced(s.nodes) && meta.Voters(s.record.Current) == len(s.record.Current.Replicas) && s.leader != nil && v.age(s.record.ChangedMs) >= mergeRest && v.allCaughtUp(s)
}
