package plan

import (
	"cmp"
	"slices"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/placement/meta"
	"github.com/quorate-db/quorate/placement/metapb"
)

// beginsPerRound bounds the removals that one round begins. They copy nothing, so
// the limits of moves do not count for them.
const beginsPerRound = 64

// planRepairs begins the moves that are needed, at most one for each shard. It removes leftover
// replicas, adds missing ones, replaces those on lost or leaving nodes, removes surplus ones,
// moves those that a rule wants elsewhere, and separates replicas that share a zone.
func (v *clusterView) planRepairs() {
	// Shards that lack the most replicas come first.
	var urgent, other []*shardView
	for i := range v.shards {
		s := &v.shards[i]
		if s.busy || s.leader == nil {
			continue
		}
		good, bad, _, leftover := v.sort(s)
		switch {
		case len(good) < s.rule.copies && len(bad) > 0:
			urgent = append(urgent, s)
		case len(good) != s.rule.copies || len(bad) > 0 || leftover != nil || s.rule.misplaced(good) || s.crowded(good) != nil:
			other = append(other, s)
		}
	}
	begun := len(v.steps)
	for _, s := range append(urgent, other...) {
		if len(v.steps)-begun >= beginsPerRound || v.tries <= 0 {
			return
		}
		v.repair(s)
	}
}

// sort separates the voters of a shard that may stay from those that must go. No move is under way,
// so a replica without a vote is either a copy that waits for one, while the shard has too few
// voters, or a leftover.
func (v *clusterView) sort(s *shardView) (good, bad, copies []*nodeView, leftover *kvpb.ReplicaDescriptor) {
	var room [2 * kv.ReplicationFactorMax]*nodeView
	good = room[:0:kv.ReplicationFactorMax]
	few := meta.Voters(s.record.Current) < s.rule.copies
	for _, r := range s.record.Current.Replicas {
		n := v.byID[r.Node]
		switch {
		case n == nil:
			leftover = r // its node was removed
		case r.Role != kvpb.ReplicaRole_ROLE_VOTER:
			if few && n.stays() && s.rule.allows(n) && !v.failed(n, s.id) {
				copies = append(copies, n)
			} else {
				leftover = r
			}
		case !n.stays() || v.failed(n, s.id):
			bad = append(bad, n)
		default:
			good = append(good, n)
		}
	}
	return good, bad, copies, leftover
}

// failed reports whether a replica has been stopped for so long that it is replaced.
func (v *clusterView) failed(n *nodeView, shard kv.ShardID) bool {
	if n.full() && v.outgrown(n, v.shard(uint64(shard))) {
		return true
	}
	since, ok := v.in.Health[kv.NodeID(n.node.Id)].FailedSince[shard]
	return ok && v.in.Now.Sub(since) >= failedAfter
}

func (v *clusterView) repair(s *shardView) {
	good, bad, copies, leftover := v.sort(s)
	switch {
	case leftover != nil:
		v.begin(s, nil, v.leftoverNode(leftover), metapb.MoveReason_MOVE_LEFTOVER)
	case v.promoteCopy(s, copies):
	case meta.Alone(s.record.Current, s.rule.copies):
		v.follow(s, good, copies)
	case len(copies) > 0: // it is about to catch up
	case len(good) < s.rule.copies:
		v.fill(s, good, bad)
	case len(bad) > 0:
		// Not simply the first: if that one is alive and the others are dead, too few might
		// remain.
		i := slices.IndexFunc(bad, func(n *nodeView) bool { return v.quorumWithout(s, n.node.Id, 0) })
		if i >= 0 {
			v.begin(s, nil, bad[i], v.whyBad(bad[i]))
		}
	case len(good) > s.rule.copies:
		if less := v.excess(s, good); v.quorumWithout(s, less.node.Id, 0) {
			v.begin(s, nil, less, metapb.MoveReason_MOVE_SHRINK)
		}
	case v.moveByRule(s, good):
	default:
		v.spreadOut(s, good)
	}
}

// leftoverNode returns the node of a leftover replica. It may have been removed from the
// cluster.
func (v *clusterView) leftoverNode(r *kvpb.ReplicaDescriptor) *nodeView {
	if n := v.byID[r.Node]; n != nil {
		return n
	}
	return &nodeView{node: v.in.State.Node(kv.NodeID(r.Node)), zone: "removed"}
}

func (v *clusterView) whyBad(n *nodeView) metapb.MoveReason {
	switch {
	case n.node.State == metapb.NodeState_NODE_REMOVING:
		return metapb.MoveReason_MOVE_LEAVING
	case n.gone:
		return metapb.MoveReason_MOVE_DEAD
	default:
		return metapb.MoveReason_MOVE_FAILED
	}
}

// follow adds a copy without a vote to a shard with one voter, up to two.
func (v *clusterView) follow(s *shardView, good, copies []*nodeView) {
	if len(copies) >= 2 {
		return
	}
	if target := v.pick(s, append(good, copies...)); target != nil {
		v.begin(s, target, nil, metapb.MoveReason_MOVE_GROW)
		return
	}
	v.waiting++
}

// promoteCopy gives a copy its vote, if the shard then has two voters for no more than a
// moment.
func (v *clusterView) promoteCopy(s *shardView, copies []*nodeView) bool {
	var ready []*kvpb.ReplicaDescriptor
	for _, n := range copies {
		if r := meta.ReplicaOf(s.record.Current, n.node.Id); n.alive && v.caughtUp(s, r) {
			ready = append(ready, r)
		}
	}
	if len(ready) == 0 || len(ready) < 2 && meta.Alone(s.record.Current, s.rule.copies) && !v.foundedAsPair() {
		return false
	}
	s.busy = true
	v.ask(StepPromoteReplica, s, ready[0])
	return true
}

// foundedAsPair reports whether the cluster is down to two nodes that --expect counted.
// Both vote then: they were started together to hold the same data.
func (v *clusterView) foundedAsPair() bool {
	stay := 0
	for _, n := range v.nodes {
		if !n.stays() {
			continue
		}
		if stay++; !v.expected(n.node) {
			return false
		}
	}
	return stay == 2
}

// expected reports whether a node is one of those that --expect counted.
func (v *clusterView) expected(n *metapb.Node) bool {
	return n.Ordinal <= uint64(v.in.State.Settings().ExpectedNodes)
}

// fill adds a replica to a shard, in place of a bad one if there is one.
func (v *clusterView) fill(s *shardView, good, bad []*nodeView) {
	target := v.pick(s, good)
	if target == nil {
		v.waiting++
		// Nowhere else to go: a replica that failed makes way for a new one on its own node.
		if len(bad) > 0 && !v.movesExhausted() && v.whyBad(bad[0]) == metapb.MoveReason_MOVE_FAILED && v.quorumWithout(s, bad[0].node.Id, 0) {
			v.begin(s, nil, bad[0], metapb.MoveReason_MOVE_FAILED)
		}
		return
	}
	reason := metapb.MoveReason_MOVE_GROW
	var remove *nodeView
	if len(bad) > 0 {
		remove, reason = bad[0], v.whyBad(bad[0])
	}
	v.begin(s, target, remove, reason)
}

// pick chooses a node for a new replica, given the nodes that keep theirs. Of the nodes that the
// rule allows, it prefers a leader zone if the shard has no copy in one, then the zone with the fewest
// copies, then the node with the fewest replicas. It returns nil if there is none or if the limits of
// moves are reached.
func (v *clusterView) pick(s *shardView, stay []*nodeView) *nodeView {
	return v.pickAmong(s.rule.nodes, s, stay)
}

func (v *clusterView) pickAmong(nodes []*nodeView, s *shardView, stay []*nodeView) *nodeView {
	if v.movesExhausted() {
		return nil
	}
	var best *nodeView
	homeless := s.rule.outsideLeaderZones(stay)
	rank := func(x, y *nodeView) int {
		return cmp.Or(
			compareBools(homeless && s.rule.leadsAt(y), homeless && s.rule.leadsAt(x)),
			cmp.Compare(shared(stay, x.zone), shared(stay, y.zone)), compareBools(x.short(s.bytes), y.short(s.bytes)), cmp.Compare(x.replicas, y.replicas),
			cmp.Compare(x.bytes, y.bytes), cmp.Compare(x.node.Ordinal, y.node.Ordinal))
	}
	v.tries -= len(nodes)
	for _, n := range nodes {
		if n.target && v.mayMove(n) && n.fits(s.bytes) && !s.holds(n) && (best == nil || rank(n, best) < 0) {
			best = n
		}
	}
	return best
}

// shared counts the nodes that are in a zone.
func shared(nodes []*nodeView, zone string) int {
	n := 0
	for _, node := range nodes {
		if node.zone == zone {
			n++
		}
	}
	return n
}

// excess chooses the surplus replica: one outside the rule's zones, otherwise one that shares its
// zone, otherwise one on the node with the most replicas. It keeps the only one in a leader zone, and
// avoids the leader's if another is as good.
func (v *clusterView) excess(s *shardView, good []*nodeView) *nodeView {
	return slices.MaxFunc(good, func(x, y *nodeView) int {
		return cmp.Or(
			compareBools(s.rule.allows(y), s.rule.allows(x)), compareBools(s.rule.onlyInLeaderZone(good, y), s.rule.onlyInLeaderZone(good, x)),
			cmp.Compare(shared(good, x.zone), shared(good, y.zone)), cmp.Compare(x.replicas, y.replicas),
			compareBools(x != s.leader, y != s.leader), cmp.Compare(x.node.Ordinal, y.node.Ordinal))
	})
}

func compareBools(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return 1
	default:
		return -1
	}
}

// crowded returns a node whose zone holds another replica of the same shard although an allowed
// zone without one exists, nil if there is none.
func (s *shardView) crowded(good []*nodeView) *nodeView {
	if len(good) < 2 || s.rule.unsplit || distinct(good) >= min(len(good), s.rule.zones) {
		return nil
	}
	return slices.MaxFunc(good, func(x, y *nodeView) int {
		return cmp.Or(cmp.Compare(shared(good, x.zone), shared(good, y.zone)), cmp.Compare(x.replicas, y.replicas),
			cmp.Compare(x.node.Ordinal, y.node.Ordinal))
	})
}

func distinct(nodes []*nodeView) int {
	n := 0
	for i, node := range nodes {
		if shared(nodes[:i], node.zone) == 0 {
			n++
		}
	}
	return n
}

// spreadOut moves a replica out of a zone that it shares.
func (v *clusterView) spreadOut(s *shardView, good []*nodeView) {
	from := s.crowded(good)
	if from == nil || !v.mayMove(from) {
		return
	}
	stay := slices.DeleteFunc(slices.Clone(good), func(n *nodeView) bool { return n == from })
	if to := v.pick(s, stay); to != nil && shared(stay, to.zone) == 0 {
		v.begin(s, to, from, metapb.MoveReason_MOVE_ZONE)
	}
}

// planRemovals removes nodes that hold nothing any more from the meta shard and
// then forgets them.
func (v *clusterView) planRemovals() {
	for _, n := range v.nodes {
		if n.node.State == metapb.NodeState_NODE_REMOVING && v.emptied(n) {
			v.forget(n)
		}
	}
}

// emptied reports whether a node holds no data, according to the state and, if it is alive, to
// its own report.
func (v *clusterView) emptied(n *nodeView) bool {
	if v.in.State.CountReplicas(n.node.Id) > 0 {
		return false
	}
	for _, m := range v.in.State.Moves() {
		if m.Add.GetNode() == n.node.Id {
			return false
		}
	}
	if n.alive {
		for _, r := range v.in.Health[kv.NodeID(n.node.Id)].Report.GetReplicas() {
			if kv.ShardID(r.Shard) != kv.MetaShard {
				return false
			}
		}
	}
	return true
}

func (v *clusterView) forget(n *nodeView) {
	id := kv.NodeID(n.node.Id)
	member := slices.IndexFunc(v.in.Members, func(m kv.Member) bool { return m.ID.Node == id })
	switch {
	case member < 0:
		v.steps = append(v.steps, Step{
			Kind: StepNodeRemoved, From: id, Text: "forget node " + id.String(),
			Command: &metapb.Command{Body: &metapb.Command_SetNodeState{SetNodeState: &metapb.SetNodeState{
				Node: n.node.Id, State: metapb.NodeState_NODE_REMOVED}}},
		})
	case id == v.in.Self:
		v.steps = append(v.steps, v.leaveMeta()...)
	case !v.in.Members[member].Voter || v.metaQuorumWithout(id):
		v.steps = append(v.steps, Step{Kind: StepRemoveMember, Server: v.in.Members[member].ID})
	}
}

// leaveMeta returns the step that transfers the leadership of the meta shard to another node,
// none if no node can take it.
func (v *clusterView) leaveMeta() []Step {
	var may []*nodeView
	for _, m := range v.in.Members {
		n := v.byID[uint64(m.ID.Node)]
		if m.ID.Node == v.in.Self || !m.Voter || n == nil || !n.alive || n.node.State != metapb.NodeState_NODE_ACTIVE {
			continue
		}
		r := v.in.replicaReport(m.ID.Node, kv.MetaShard)
		if r == nil || r.Failure != "" || r.AppliedIndex+catchUpEntries < v.in.Commit || v.in.lags(m.ID.Node, kv.MetaShard) {
			continue
		}
		may = append(may, n)
	}
	if may = prefer(prefer(may, v.hasFastDisk), v.wellLinked); len(may) == 0 {
		return nil
	}
	return []Step{{Kind: StepTransfer, Shard: kv.MetaShard, From: v.in.Self, To: kv.NodeID(may[0].node.Id)}}
}

// metaQuorumWithout reports whether the meta shard's voters, less one, have a
// majority that lives and does not lag.
func (v *clusterView) metaQuorumWithout(less kv.NodeID) bool {
	all, alive := 0, 0
	for _, m := range v.in.Members {
		if !m.Voter || m.ID.Node == less {
			continue
		}
		all++
		if n := v.byID[uint64(m.ID.Node)]; n != nil && n.alive && !v.in.lags(m.ID.Node, kv.MetaShard) {
			alive++
		}
	}
	return alive > all/2
}
