package plan

import (
	"cmp"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/placement/internal/lag"
	"github.com/quorate-db/quorate/placement/meta"
	"github.com/quorate-db/quorate/placement/metapb"
)

// carryMoves plans the next step of each move under way (decision 0011).
func (v *clusterView) carryMoves() {
	for _, m := range v.in.State.Moves() {
		if s := v.shard(m.Shard); s != nil {
			v.carryMove(s, m)
		}
	}
}

func (v *clusterView) carryMove(s *shardView, m *metapb.Move) {
	d := s.record.Current
	added := meta.FindReplica(d, m.Add)
	votes := added != nil && added.Role == kvpb.ReplicaRole_ROLE_VOTER
	if !m.Cancelled {
		if why := v.whyAbandon(s, m, added, votes); why != "" {
			v.propose(StepCancelMove, s, &metapb.Command{Body: &metapb.Command_CancelMove{CancelMove: m}}, why,
				"cancel the move of shard "+s.id.String()+": "+why)
			return
		}
	}
	if s.leader == nil || !v.in.Leads[s.id].FrozenSince.IsZero() {
		return // no leader to ask, or one that refuses: it has to be unfrozen first, and only one step at a time works on a shard
	}
	switch {
	case m.Cancelled:
		v.ask(StepRemoveReplica, s, m.Add)
	case m.Add != nil && added == nil:
		if old := meta.ReplicaOf(d, m.Add.Node); old != nil {
			// An earlier move was cancelled before the meta shard knew that its replica was added.
			// The node cannot create the new one while that is a member.
			v.ask(StepRemoveReplica, s, old)
		} else if r := v.in.replicaReport(kv.NodeID(m.Add.Node), s.id); r.GetIncarnation() == m.Add.Incarnation {
			v.ask(StepAddReplica, s, m.Add)
		}
	case m.Add != nil && !votes:
		switch {
		case !v.caughtUp(s, m.Add):
		case v.removesDeadVoter(s, m) && v.quorumWithout(s, m.Remove.Node, 0):
			v.removeReplica(s, m.Remove)
		case v.quorumWithout(s, 0, m.Add.Node):
			v.ask(StepPromoteReplica, s, m.Add)
		}
	case m.Remove != nil && v.mayRemove(s, m):
		v.removeReplica(s, m.Remove)
	}
}

// mayRemove reports whether the old replica can be removed: the new one and a majority of the
// remaining ones are alive.
func (v *clusterView) mayRemove(s *shardView, m *metapb.Move) bool {
	if m.Add != nil && (v.byID[m.Add.Node] == nil || !v.byID[m.Add.Node].alive) {
		return false
	}
	return m.Remove.Role != kvpb.ReplicaRole_ROLE_VOTER || v.quorumWithout(s, m.Remove.Node, 0)
}

// removesDeadVoter reports whether the voter to be removed is on a node that is gone. It is removed
// before the new one gets a vote: with both, the majority is larger, and every write would have
// to wait for the replica that has just arrived. Without it the shard survives as many failures
// as with it.
func (v *clusterView) removesDeadVoter(s *shardView, m *metapb.Move) bool {
	old := meta.FindReplica(s.record.Current, m.Remove)
	return old != nil && old.Role == kvpb.ReplicaRole_ROLE_VOTER && v.lost(old.Node)
}

// lost reports whether a node is gone, or not known any more.
func (v *clusterView) lost(node uint64) bool {
	n := v.byID[node]
	return n == nil || n.gone
}

// lostBeside reports whether a shard has a voter on a lost node other than node.
func (v *clusterView) lostBeside(s *shardView, node uint64) bool {
	for _, r := range s.record.Current.Replicas {
		if r.Node != node && r.Role == kvpb.ReplicaRole_ROLE_VOTER && v.lost(r.Node) {
			return true
		}
	}
	return false
}

// removeReplica removes a replica from a shard's configuration. If it leads, it first hands
// over the leadership.
func (v *clusterView) removeReplica(s *shardView, r *kvpb.ReplicaDescriptor) {
	if s.leader.node.Id != r.Node {
		v.ask(StepRemoveReplica, s, r)
		return
	}
	var best *nodeView
	for _, other := range s.record.Current.Replicas {
		n := v.byID[other.Node]
		if other.Node != r.Node && n != nil && v.canTakeOver(s, other) && (best == nil || n.node.State == metapb.NodeState_NODE_ACTIVE) {
			best = n
		}
	}
	if best == nil {
		return
	}
	v.steps = append(v.steps, Step{Kind: StepTransfer, Shard: s.id, From: kv.NodeID(r.Node), To: kv.NodeID(best.node.Id)})
}

// canTakeOver reports whether a replica could lead its shard now: it votes, lives
// and has caught up.
func (v *clusterView) canTakeOver(s *shardView, r *kvpb.ReplicaDescriptor) bool {
	n := v.byID[r.Node]
	health := v.in.Health[kv.NodeID(r.Node)]
	if n == nil || !n.alive || r.Role != kvpb.ReplicaRole_ROLE_VOTER || health.SilentFor > ReportEvery*3/2 {
		return false // a node that missed a report may have died, and while it is asked to take over, the shard accepts no writes
	}
	report := v.in.replicaReport(kv.NodeID(r.Node), s.id)
	return report != nil && report.Failure == "" && report.Role == string(kv.RoleFollower) && v.recent(s, r.Node, report)
}

func (v *clusterView) caughtUp(s *shardView, r *kvpb.ReplicaDescriptor) bool {
	report := v.in.replicaReport(kv.NodeID(r.Node), s.id)
	return report.GetIncarnation() == r.Incarnation && report.Failure == "" && report.AppliedIndex > 0 && v.recent(s, r.Node, report)
}

// recent reports whether the replica on a node lags its leader by little. Entries are a poor measure: a few may be
// large, and a busy shard commits many between two reports. So they only stand in for a lag that was not measured.
func (v *clusterView) recent(s *shardView, node uint64, r *metapb.ReplicaReport) bool {
	lead := v.in.leaderReport(s.id)
	behind, measured := lag.Of(lead, kv.NodeID(node))
	if measured && r.Term == lead.Term {
		return behind <= kv.ReplicaLagMax && r.Received == 0 && r.AppliedIndex+catchUpEntries >= r.CommitIndex
	}
	return behind <= kv.ReplicaLagMax && r.AppliedIndex+catchUpEntries >= lead.GetCommitIndex()
}

func (v *clusterView) ask(kind StepKind, s *shardView, r *kvpb.ReplicaDescriptor) {
	v.steps = append(v.steps, Step{
		Kind: kind, Shard: s.id, From: kv.NodeID(s.leader.node.Id),
		Server: kv.ServerID{Node: kv.NodeID(r.Node), Shard: s.id, Incarnation: r.Incarnation},
	})
}

// silentTarget reports whether the target of a move has been dead for longer than a new copy might take.
// Until then it is better to wait: the transfer continues when the node returns.
func (v *clusterView) silentTarget(s *shardView, m *metapb.Move) bool {
	health := v.in.Health[kv.NodeID(m.Add.Node)]
	usual := kv.DefaultClusterConfig().SnapshotRate
	rate := min(cmp.Or(v.cfg.SnapshotRate, usual), usual) / 2 // a node often sends two
	return health.Liveness == Dead && health.SilentFor >= time.Duration(s.bytes/rate)*time.Second
}

// whyAbandon returns why a move should be abandoned, "" if it should continue. added is the new
// replica in the shard's configuration, nil if it is not there.
func (v *clusterView) whyAbandon(s *shardView, m *metapb.Move, added *kvpb.ReplicaDescriptor, votes bool) string {
	if m.Add != nil {
		target := v.byID[m.Add.Node]
		report := v.in.replicaReport(kv.NodeID(m.Add.Node), s.id)
		switch {
		case target == nil:
			return "its target was removed"
		case !votes && (target.gone || v.silentTarget(s, m)):
			return "its target died"
		case !votes && target.node.State == metapb.NodeState_NODE_REMOVING:
			return "its target is being removed"
		case votes && target.gone:
			return "its target died"
		case !votes && report.GetIncarnation() == m.Add.Incarnation && report.GetFailure() != "":
			return "the new replica failed: " + report.Failure
		case !votes && report.GetIncarnation() > m.Add.Incarnation:
			return "its target has a later replica"
		}
	}
	if m.Remove != nil && (m.Add == nil || votes) && v.lostBeside(s, m.Remove.Node) && !v.mayRemove(s, m) {
		return "another replica was lost meanwhile" // that one has to be removed first
	}
	if votes || m.Remove != nil && meta.FindReplica(s.record.Current, m.Remove) == nil {
		return "" // without the new one there would be one too few
	}
	if target := v.byID[m.Add.GetNode()]; target != nil && !s.rule.allows(target) {
		return "its target is outside the zones of its rule"
	}
	source := v.byID[m.Remove.GetNode()]
	switch m.Reason {
	case metapb.MoveReason_MOVE_DEAD:
		if source != nil && source.alive {
			return "the node is back"
		}
	case metapb.MoveReason_MOVE_LEAVING:
		if source != nil && source.node.State != metapb.NodeState_NODE_REMOVING {
			return "the node stays"
		}
	case metapb.MoveReason_MOVE_FAILED:
		if v.failure(m.Remove.GetNode(), s.id) == "" {
			return "the replica is well again"
		}
	case metapb.MoveReason_MOVE_GROW:
		if added == nil && meta.Voters(s.record.Current) >= s.rule.copies {
			return "there are enough replicas"
		}
	case metapb.MoveReason_MOVE_SHRINK:
		if meta.Voters(s.record.Current) <= s.rule.copies {
			return "there are not too many replicas"
		}
	}
	return ""
}
