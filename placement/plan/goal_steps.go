package plan

import (
	"cmp"
	"fmt"
	"iter"
	"slices"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/internal/spread"
	"github.com/quorate-db/quorate/placement/metapb"
)

// goalShards returns the shards that the goal covers, each with its ranges.
func goalShards(v *clusterView) iter.Seq2[*shardView, []spread.Range] {
	return func(yield func(*shardView, []spread.Range) bool) {
		if !v.in.Goal.Active() || !v.balancing() {
			return
		}
		for i := range v.shards {
			s := &v.shards[i]
			if ranges := v.in.Goal.Within(kv.ShardSpan(s.record.Current)); len(ranges) > 0 && !yield(s, ranges) {
				return
			}
		}
	}
}

// pursueGoal plans the next step of each shard towards the goal. A shard splits, gets a replica on its
// future leader, hands over, and then moves the other replicas. So busy nodes send only one copy.
func pursueGoal(v *clusterView) {
	splits := len(v.in.State.Splits())
	var followers []*shardView
	led := countLeaders(v)
	for s, ranges := range goalShards(v) {
		v.planned++
		r := &ranges[0]
		switch leader := r.Nodes[0]; {
		case s.busy || s.leader == nil:
		case len(ranges) > 1:
			if splits < splitsAtOnce && !v.in.Busy[SplitKey(s.id)] {
				// Both halves can then go on at once. A split reads the right one, so that is the smaller.
				splitFor(v, s, &ranges[(len(ranges)+1)/2])
				splits++
			}
		case s.voterOn(leader) == nil:
			stepped := led.share(v, s, r) || moveFor(v, s, r, r.Nodes[:1])
			if !stepped && v.moves == 0 { // zones may call for another order
				followers = append(followers, s)
			}
		case s.leader.node.Id != leader:
			if to := v.byID[leader]; slices.Contains(successors(v, s), to) {
				transferFor(v, s, r, to)
			}
		default:
			followers = append(followers, s)
		}
	}
	for _, s := range followers { // these get the moves that the leaders have left
		r := &v.in.Goal.Within(kv.ShardSpan(s.record.Current))[0]
		moveFor(v, s, r, r.Nodes[1:])
	}
}

func splitFor(v *clusterView, s *shardView, r *spread.Range) {
	split := &metapb.BeginSplit{Shard: uint64(s.id), Generation: s.record.Current.Generation, Key: r.Start}
	what := "split shard " + s.id.String()
	v.propose(StepBeginSplit, s, &metapb.Command{Body: &metapb.Command_BeginSplit{BeginSplit: split}}, r.Why, what)
	s.busy = true
	addReason(v, what, r)
}

// rangesLed is how many ranges of the goal each node leads.
type rangesLed map[uint64]int

func countLeaders(v *clusterView) rangesLed {
	led := rangesLed{}
	for s, ranges := range goalShards(v) {
		led[uint64(cmp.Or(v.in.Moving[s.id], v.in.Leads[s.id].Node))] += len(ranges)
	}
	return led
}

// share hands a shard to a follower that leads fewer, and reports whether it did. After a split, one node
// would otherwise lead all pieces and send all their copies.
func (led rangesLed) share(v *clusterView, s *shardView, r *spread.Range) bool {
	from, nodes := s.leader.node.Id, successors(v, s)
	if len(nodes) == 0 || v.in.Busy[leaderKey(s.id)] {
		return false
	}
	to := slices.MinFunc(nodes, func(a, b *nodeView) int { return led[a.node.Id] - led[b.node.Id] })
	if led[from]-led[to.node.Id] < 2 || to.cpu.cores < s.leader.cpu.cores {
		return false
	}
	led[from]--
	led[to.node.Id]++
	transferFor(v, s, r, to)
	return true
}

// successors returns the nodes that may lead a shard now.
func successors(v *clusterView, s *shardView) []*nodeView {
	l := leaderPlan{clusterView: v, in: v.in}
	return l.mayLead(s, kv.NodeID(s.leader.node.Id))
}

func transferFor(v *clusterView, s *shardView, r *spread.Range, to *nodeView) {
	v.steps = append(v.steps, Step{Kind: StepTransfer, Shard: s.id, From: kv.NodeID(s.leader.node.Id), To: kv.NodeID(to.node.Id)})
	s.busy = true
	addReason(v, fmt.Sprintf("let node %s lead shard %s", to.node.Name, s.id), r)
}

// moveFor moves a replica that the range does not want to one of the targets, and reports whether it did.
func moveFor(v *clusterView, s *shardView, r *spread.Range, targets []uint64) bool {
	for _, id := range targets {
		to := v.byID[id]
		if to == nil || !to.target || !v.mayMove(to) || v.movesExhausted() {
			continue
		}
		var from *nodeView
		for _, n := range s.nodes {
			if slices.Contains(r.Nodes, n.node.Id) || !v.mayMove(n) || !v.movable(s, n, to) || !to.hasSpareRoom(s.bytes, &n.diskView) {
				continue
			}
			// A leader that is removed would not choose the successor that the range wants.
			if from == nil || from == s.leader || n != s.leader && n.cpu.work*from.cpu.cores > from.cpu.work*n.cpu.cores {
				from = n
			}
		}
		if from != nil {
			v.begin(s, to, from, metapb.MoveReason_MOVE_BALANCE)
			addReason(v, fmt.Sprintf("move shard %s from node %s to node %s", s.id, from.node.Name, to.node.Name), r)
			return true
		}
	}
	return false
}

// addReason adds the measurements to the step that was planned last.
func addReason(v *clusterView, what string, r *spread.Range) {
	step := &v.steps[len(v.steps)-1]
	step.Why, step.Text, step.ForGoal = r.Why, what+": "+r.Why, true
}
