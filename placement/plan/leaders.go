package plan

import (
	"slices"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/placement/meta"
	"github.com/quorate-db/quorate/placement/metapb"
)

// leaderPlan is the planner's view of which node leads which shard, including the transfers
// planned so far.
type leaderPlan struct {
	*clusterView
	in    *Input
	count map[*nodeView]int // leaders of each node that may lead
	led   map[*nodeView][]*leadership
	seats []leadership
	steps []Step
	max   int // steps in this round
}

// leadership is the leadership of one shard.
type leadership struct {
	p      *shardView
	leader *nodeView   // or the one that is taking over
	may    []*nodeView // nodes that may lead it now, in the order of its replicas
	free   bool        // it may be moved now
}

// planLeaders moves leaders off nodes that must not lead (draining, being removed, not in the
// leaders' zone, slow, badly linked), and balances the others while the counts of two nodes differ by
// more than one. Each step lowers the potential of P7.
func planLeaders(v *clusterView) []Step {
	l := newLeaderPlan(v)
	l.evacuate()
	if v.balancing() && !v.in.Goal.Active() {
		for len(l.steps) < l.max && l.evenOut() {
		}
	}
	l.evacuateMeta()
	return l.steps
}

func newLeaderPlan(v *clusterView) *leaderPlan {
	l := &leaderPlan{clusterView: v, in: v.in, max: transfersMax, count: map[*nodeView]int{}, led: map[*nodeView][]*leadership{}, seats: make([]leadership, 0, len(v.shards))}
	if v.in.dryRun {
		l.max = kv.MovesPerClusterMax
	}
	for i := range v.shards {
		shard := &v.shards[i]
		lead, led := v.in.Leads[shard.id]
		to, moving := v.in.Moving[shard.id]
		s := leadership{p: shard, leader: shard.leader}
		if moving { // the new leader counts
			s.leader, lead.Node = v.byID[uint64(to)], to
		}
		if (led || moving) && s.leader != nil {
			s.may = l.mayLead(shard, lead.Node)
			s.free = !moving && !l.receives(shard) && !v.in.Busy[leaderKey(shard.id)] && (v.in.dryRun || v.in.Now.Sub(lead.Since) >= leaderStable) &&
				!v.beingMerged(shard)
		}
		l.seats = append(l.seats, s)
	}
	for i := range l.seats {
		s := &l.seats[i]
		for _, n := range s.may {
			l.count[n] += 0
		}
		if s.leader != nil && slices.Contains(s.may, s.leader) {
			l.count[s.leader]++
			l.led[s.leader] = append(l.led[s.leader], s)
		}
	}
	return l
}

// receives reports whether the shard is sending data to a new replica. A change of leaders
// would start that over, because the transfer ends with the leader's term. Moving the leader
// off a replica that is to be removed can wait until the new one has a vote. Moving it off a
// node that must not lead cannot.
func (l *leaderPlan) receives(s *shardView) bool {
	if v := meta.Voters(s.record.Current); !s.busy && v > 1 && v < len(s.record.Current.Replicas) {
		return true // a copy is about to get its vote
	}
	if !s.busy || s.leader == nil || s.leader.node.State != metapb.NodeState_NODE_ACTIVE {
		return false
	}
	m := l.in.State.Move(s.id)
	if m == nil || m.Cancelled || m.Add == nil {
		return false
	}
	added := meta.ReplicaOf(s.record.Current, m.Add.Node)
	return added == nil || added.Incarnation != m.Add.Incarnation || added.Role != kvpb.ReplicaRole_ROLE_VOTER
}

// beingMerged reports whether a merge of the shard has passed the aligning stage. Its leader is
// then being asked, or the merge ends in a moment.
func (v *clusterView) beingMerged(s *shardView) bool {
	if !s.busy {
		return false
	}
	m := v.in.State.Merge(s.id)
	return m != nil && m.Stage != metapb.MergeStage_MERGE_ALIGNING
}

// mayLead returns the nodes that should lead a shard, of those that can now. It prefers those
// with a fast disk, then those in a leader zone, then those with working links.
func (l *leaderPlan) mayLead(s *shardView, leader kv.NodeID) []*nodeView {
	out := make([]*nodeView, 0, len(s.record.Current.Replicas))
	for _, r := range s.record.Current.Replicas {
		n := l.byID[r.Node]
		if n == nil || !n.alive || n.node.State != metapb.NodeState_NODE_ACTIVE || r.Role != kvpb.ReplicaRole_ROLE_VOTER || l.removing(s, r.Node) {
			continue
		}
		if kv.NodeID(r.Node) != leader && !l.canTakeOver(s, r) || n.full() {
			continue
		}
		out = append(out, n)
	}
	out = prefer(out, l.hasFastDisk)
	out = prefer(out, s.rule.leadsAt)
	return prefer(out, l.wellLinked)
}

// removing reports whether the shard's replica on a node is about to go.
func (l *leaderPlan) removing(s *shardView, node uint64) bool {
	if !s.busy {
		return false
	}
	m := l.in.State.Move(s.id)
	return m != nil && !m.Cancelled && m.Remove.GetNode() == node
}

// transfer plans a transfer.
func (l *leaderPlan) transfer(s *leadership, to *nodeView) {
	from := s.leader
	if _, counted := l.count[from]; counted && slices.Contains(l.led[from], s) {
		l.count[from]--
		l.led[from] = slices.DeleteFunc(l.led[from], func(o *leadership) bool { return o == s })
	}
	s.p.leadAt(to)
	l.count[to]++
	l.led[to] = append(l.led[to], s)
	l.steps = append(l.steps, Step{Kind: StepTransfer, Shard: s.p.id, From: kv.NodeID(from.node.Id), To: kv.NodeID(to.node.Id)})
	s.leader, s.free = to, false
}

// evacuate moves leaders off nodes that should not lead, to the allowed node that leads the
// fewest shards.
func (l *leaderPlan) evacuate() {
	for i := range l.seats {
		s := &l.seats[i]
		if len(l.steps) >= l.max {
			return
		}
		if !s.free || s.leader == nil || len(s.may) == 0 || slices.Contains(s.may, s.leader) {
			continue
		}
		l.transfer(s, slices.MinFunc(s.may, func(a, b *nodeView) int { return l.count[a] - l.count[b] }))
	}
}

// evacuateMeta transfers the leadership of the meta shard if this node is draining, or another
// is fitter to lead. A node that is being removed does that last (planRemovals).
func (l *leaderPlan) evacuateMeta() {
	n := l.byID[uint64(l.in.Self)]
	if n == nil {
		return
	}
	for _, step := range l.leaveMeta() {
		to := l.byID[uint64(step.To)]
		fitter := l.hasFastDisk(to) && (!l.hasFastDisk(n) || l.wellLinked(to) && !l.wellLinked(n))
		if fitter || n.node.State == metapb.NodeState_NODE_DRAINING {
			l.steps = append(l.steps, step)
		}
	}
}

// evenOut plans one chain of transfers that evens out the leaders, and reports whether there is one.
// Rules can tie many leaders to a few nodes, so then it goes on with the nodes that lead fewer.
func (l *leaderPlan) evenOut() bool {
	came := map[*nodeView]hop{}
	for {
		most := 0
		for node, n := range l.count {
			if _, seen := came[node]; !seen {
				most = max(most, n)
			}
		}
		if most < 2 {
			return false
		}
		if found := l.evenOutFrom(most, came); found || len(l.in.State.Rules()) == 0 {
			return found
		}
	}
}

// hop is how a chain of transfers reaches a node.
type hop struct {
	from *nodeView
	seat *leadership
}

// evenOutFrom finds the shortest chain of shards along which leadership can be passed from a node that
// leads most shards to one that leads at least two fewer, and plans the transfers, the last one first.
// It skips the nodes in came, and adds those that it reaches.
// On a shortest chain no transfer makes the counts less even, and together they make them more
// even.
func (l *leaderPlan) evenOutFrom(most int, came map[*nodeView]hop) bool {
	var queue []*nodeView
	for _, node := range l.nodes {
		if _, seen := came[node]; !seen && l.count[node] == most {
			came[node] = hop{}
			queue = append(queue, node)
		}
	}
	for ; len(queue) > 0; queue = queue[1:] {
		for _, first := range []bool{true, false} { // preferred leaders before others
			for _, s := range l.led[queue[0]] {
				if !s.free {
					continue
				}
				for _, node := range s.may {
					preferred := node.node.Id == s.p.record.Current.Replicas[0].Node
					if _, seen := came[node]; seen || preferred != first || !l.work.tolerates(s.p.work.lead, queue[0], node) {
						continue
					}
					came[node] = hop{queue[0], s}
					queue = append(queue, node)
					if most-l.count[node] < 2 {
						continue
					}
					for at := node; came[at].seat != nil; at = came[at].from {
						l.transfer(came[at].seat, at)
					}
					return true
				}
			}
		}
	}
	return false
}
