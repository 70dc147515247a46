package plan

import (
	"cmp"
	"slices"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/meta"
	"github.com/quorate-db/quorate/placement/metapb"
)

// bytesShare is how far two nodes may differ in bytes, as a fraction of the average, before
// replicas move. A difference of one shard is always accepted. Once shards have grown, the fraction is
// grownShare: disks are then large, and an uneven share of them is worth more.
const (
	bytesShare = 0.2
	grownShare = 0.1
)

// bytesLeast is the smallest difference in bytes that is worth a move. The reports of two nodes are
// not simultaneous, so smaller differences mean nothing.
const bytesLeast = 8 << 20

// balancing reports whether replicas should be evened out.
func (v *clusterView) balancing() bool {
	return v.cfg.AutoBalance || v.in.State.RunningRebalance() != nil
}

// planBalance evens out first the free space of nodes that are short of it, then how many replicas
// nodes hold, then how many bytes.
// Each move lowers the potential of P8, so it ends. It waits until every node has
// been heard of, or is known to be dead.
func (v *clusterView) planBalance() {
	if !v.balancing() {
		return
	}
	var nodes []*nodeView
	for _, n := range v.nodes {
		if v.in.Health[kv.NodeID(n.node.Id)].Liveness == Unheard {
			return
		}
		if n.alive && n.node.State == metapb.NodeState_NODE_ACTIVE {
			nodes = append(nodes, n)
		}
	}
	if len(nodes) < 2 {
		return
	}
	for i := range v.shards {
		s := &v.shards[i]
		for _, n := range s.nodes {
			// To move the only voter of a shard leads through two.
			if !s.busy && s.leader != nil && !meta.Alone(s.record.Current, s.rule.copies) {
				n.held = append(n.held, s)
			}
		}
	}
	evenOut := func() bool {
		return v.evenRoom(nodes) || !v.in.Goal.Active() && (v.evenCount(nodes) || v.evenBytes(nodes))
	}
	for v.tries > 0 && !v.movesExhausted() && evenOut() {
		v.planned++
	}
}

// evenCount moves one replica from a node that has at least two more than another.
func (v *clusterView) evenCount(nodes []*nodeView) bool {
	sorted := slices.SortedStableFunc(slices.Values(nodes), func(x, y *nodeView) int { return cmp.Compare(x.replicas, y.replicas) })
	for i := len(sorted) - 1; i > 0; i-- {
		from := sorted[i]
		if from.replicas-sorted[0].replicas < 2 {
			return false
		}
		if !v.mayMove(from) {
			continue
		}
		for _, to := range sorted[:i] {
			if from.replicas-to.replicas < 2 || v.tries <= 0 {
				break
			}
			if s := v.choose(from, to); s != nil {
				v.begin(s, to, from, metapb.MoveReason_MOVE_BALANCE)
				return true
			}
		}
	}
	return false
}

// choose returns the shard whose replica to move: one that evens out bytes most, preferably not
// the leader's.
func (v *clusterView) choose(from, to *nodeView) *shardView {
	if !to.target || !v.mayMove(to) {
		return nil
	}
	want := (from.bytes - to.bytes) / 2
	var best *shardView
	off := func(s *shardView) int64 { return max(want-s.bytes, s.bytes-want) }
	v.tries -= len(from.held)
	for _, s := range from.held {
		if !v.work.toleratesMove(s, from, to) || !v.movable(s, from, to) || !to.hasSpareRoom(s.bytes, &from.diskView) {
			continue
		}
		if best == nil || cmp.Or(cmp.Compare(off(s), off(best)), compareBools(s.leader == from, best.leader == from)) < 0 {
			best = s
		}
	}
	return best
}

// movable reports whether a replica may move for balance: its shard must not lose a zone,
// and must keep to its rule.
func (v *clusterView) movable(s *shardView, from, to *nodeView) bool {
	if s.busy || s.rule.unsplit || !s.rule.keeps(s.nodes, from, to) || s.holds(to) || !to.fits(s.bytes) {
		return false
	}
	after := make([]*nodeView, 0, 2*kv.ReplicationFactorMax)
	for _, n := range s.nodes {
		if n != from {
			after = append(after, n)
		}
	}
	return distinct(append(after, to)) >= distinct(s.nodes) && v.quorumWithout(s, from.node.Id, to.node.Id)
}

// evenBytes moves one replica, or has two nodes swap replicas, so that two nodes
// differ less in bytes and not more in replicas than before.
func (v *clusterView) evenBytes(nodes []*nodeView) bool {
	total, largest := int64(0), int64(0)
	for _, n := range nodes {
		total += n.bytes
	}
	for i := range v.shards {
		largest = max(largest, v.shards[i].bytes)
	}
	share := bytesShare
	if v.sizes.grown {
		share = grownShare
	}
	enough := max(int64(share*float64(total)/float64(len(nodes))), largest, bytesLeast)
	sorted := slices.SortedStableFunc(slices.Values(nodes), func(x, y *nodeView) int { return cmp.Compare(x.bytes, y.bytes) })
	const ends = 4 // of the fullest and of the emptiest nodes are considered
	for i := len(sorted) - 1; i > 0 && i >= len(sorted)-ends; i-- {
		for _, to := range sorted[:min(i, ends)] {
			from := sorted[i]
			if from.bytes-to.bytes <= enough || !v.mayMove(from) || !v.mayMove(to) || !to.target {
				continue
			}
			if v.exchange(from, to) {
				return true
			}
		}
	}
	return false
}

// exchange plans the change that comes closest to halving the difference in bytes between two
// nodes. It moves a replica if from has more of them, or swaps one for a smaller one.
func (v *clusterView) exchange(from, to *nodeView) bool {
	gap := from.bytes - to.bytes
	var there, back *shardView
	// More than seven eighths of the gap would turn it around. A shift is worth the copying if it is
	// an eighth of the gap, or a quarter of the shard: a gap may be that of many shards.
	best := gap / 2
	consider := func(s, q *shardView, shift int64) {
		worth := shift >= min(gap/8, max(s.bytes/4, bytesLeast)) && shift <= gap-gap/8
		if off := max(gap/2-shift, shift-gap/2); worth && off < best {
			there, back, best = s, q, off
		}
	}
	swap := from.target && v.cfg.MovesPerNode-max(from.moves, to.moves) >= 2 && v.cfg.MovesPerCluster-v.moves >= 2
	v.tries -= len(from.held) * (1 + len(to.held))
	for _, s := range from.held {
		if !v.work.toleratesMove(s, from, to) || !v.movable(s, from, to) || !to.hasSpareRoom(s.bytes, &from.diskView) {
			continue
		}
		if from.replicas > to.replicas {
			consider(s, nil, s.bytes)
		}
		for _, q := range to.held {
			if !v.work.toleratesMove(q, to, from) {
				continue
			}
			if shift := s.bytes - q.bytes; swap && shift > 0 && max(gap/2-shift, shift-gap/2) < best && v.movable(q, to, from) {
				consider(s, q, shift)
			}
		}
	}
	if there == nil {
		return false
	}
	v.begin(there, to, from, metapb.MoveReason_MOVE_BALANCE)
	if back != nil {
		v.begin(back, from, to, metapb.MoveReason_MOVE_BALANCE)
	}
	return true
}

// endRebalance ends an ordered rebalance when nothing is left to do for it.
func (v *clusterView) endRebalance() {
	op := v.in.State.RunningRebalance()
	// A shard without a place for another replica waits for moves to end. If there are none, no node
	// can take it.
	if op == nil || v.planned > 0 || v.waiting > 0 && len(v.in.State.Moves()) > 0 {
		return
	}
	for _, m := range v.in.State.Moves() {
		if m.Reason == metapb.MoveReason_MOVE_BALANCE {
			return
		}
	}
	for _, n := range v.nodes {
		if v.in.Health[kv.NodeID(n.node.Id)].Liveness == Unheard {
			return
		}
	}
	for _, s := range v.steps {
		if s.Kind == StepTransfer {
			return
		}
	}
	v.steps = append(v.steps, Step{Kind: StepEndOperation, Text: "the rebalance is done",
		Command: &metapb.Command{Body: &metapb.Command_EndOperation{EndOperation: &metapb.EndOperation{Id: op.Id, State: string(kv.OperationDone)}}}})
}
