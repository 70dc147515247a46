package plan

import (
	"cmp"
	"strings"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/meta"
	"github.com/quorate-db/quorate/placement/metapb"
)

// CheckRemoval returns an error if too few of the other nodes are alive to remove one. The state
// machine refuses a removal that leaves too few nodes at all.
func CheckRemoval(in *Input, node kv.NodeID) error {
	v := newClusterView(in)
	alive := 0
	var dead []string
	for _, n := range v.nodes {
		switch {
		case kv.NodeID(n.node.Id) == node || n.node.State == metapb.NodeState_NODE_REMOVING:
		case in.Health[kv.NodeID(n.node.Id)].Liveness == Dead:
			dead = append(dead, n.node.Name)
		default:
			alive++
		}
	}
	if alive < v.cfg.ReplicationFactor && len(dead) > 0 {
		return kv.Errorf(kv.CodeConflict, kv.OutcomeNotApplied, "without it %d living nodes would be left for %d replicas of each shard (dead: %s): "+
			"bring them back, add a node, or lower the replication factor", alive, v.cfg.ReplicationFactor, strings.Join(dead, ", "))
	}
	return nil
}

// CheckMove refuses to move a replica of a shard to a node that is not alive or has no room for
// it. The state machine checks what does not depend on reports.
func CheckMove(in *Input, shard kv.ShardID, to kv.NodeID) error {
	v := newClusterView(in)
	s, target := v.shard(uint64(shard)), v.byID[uint64(to)]
	switch {
	case s == nil || target == nil: // refused in the state machine
		return nil
	case !target.alive:
		return kv.Errorf(kv.CodeConflict, kv.OutcomeNotApplied, "node %s does not report", target.node.Name)
	case !target.fits(s.bytes):
		return kv.Errorf(kv.CodeConflict, kv.OutcomeNotApplied, "node %s has %d bytes free, too few for shard %s with %d", target.node.Name, target.free, s.id, s.bytes)
	}
	return nil
}

// Transfer returns the step that hands a shard's leadership to a node, or why that cannot
// be done. From and To are equal if the node leads already.
func Transfer(in *Input, shard kv.ShardID, to kv.NodeID) (Step, error) {
	if in.State.Shard(shard) == nil {
		return Step{}, kv.Errorf(kv.CodeNotFound, kv.OutcomeNotApplied, "no shard %s", shard)
	}
	if in.State.Node(to) == nil {
		return Step{}, kv.Errorf(kv.CodeNotFound, kv.OutcomeNotApplied, "no node %s", to)
	}
	name := in.State.NodeName(uint64(to))
	lead, ok := in.Leads[shard]
	v := newClusterView(in)
	switch s := v.shard(uint64(shard)); {
	case !ok || s.leader == nil:
		return Step{}, kv.Errorf(kv.CodeUnavailable, kv.OutcomeNotApplied, "shard %s has no leader, or it is changing", shard)
	case lead.Node == to:
	case s.voterOn(uint64(to)) == nil:
		return Step{}, kv.Errorf(kv.CodeConflict, kv.OutcomeNotApplied, "node %s has no replica of shard %s that can lead", name, shard)
	case v.byID[uint64(to)].node.State != metapb.NodeState_NODE_ACTIVE:
		return Step{}, kv.Errorf(kv.CodeConflict, kv.OutcomeNotApplied, "node %s is %s and cannot lead", name, meta.StateWord(v.byID[uint64(to)].node.State))
	case s.rule.record != nil && s.rule.leadsAt(s.leader) && !s.rule.leadsAt(v.byID[uint64(to)]):
		return Step{}, kv.Errorf(kv.CodeConflict, kv.OutcomeNotApplied, "rule %s has shard %s led from %s, and node %s is not there",
			s.rule.record.Name, shard, strings.Join(s.rule.leaderZones, ", "), name)
	}
	return Step{Kind: StepTransfer, Shard: shard, From: lead.Node, To: to}, nil
}

// Rebalance returns all steps that would even out replicas and leaders, as if balancing was on and
// moves were not limited.
func Rebalance(in Input) []*metapb.PlannedStep {
	config := in.State.Config()
	config.AutoBalance, config.MovesPerNode, config.MovesPerCluster = true, kv.MovesPerNodeMax, kv.MovesPerClusterMax
	in.State, in.Busy, in.dryRun = in.State.WithConfig(config), nil, true
	var out []*metapb.PlannedStep
	for _, s := range Next(in) {
		if p := plannedStep(s); p != nil {
			out = append(out, p)
		}
	}
	return out
}

func plannedStep(s Step) *metapb.PlannedStep {
	p := &metapb.PlannedStep{Shard: uint64(s.Shard), From: uint64(s.From), To: uint64(s.To), Bytes: s.Bytes, Reason: s.Why}
	switch {
	case s.Kind == StepTransfer && s.Shard != kv.MetaShard:
		p.Kind, p.Reason = "move-leader", cmp.Or(s.Why, "balance of leaders, or a node that should not lead")
	case s.Kind == StepBeginSplit:
		p.Kind = "split"
	case s.Kind == StepBeginMerge:
		p.Kind = "merge"
	case s.Kind != StepBeginMove:
		return nil
	case s.From == 0:
		p.Kind = "add-replica"
	case s.To == 0:
		p.Kind = "remove-replica"
	default:
		p.Kind = "move-replica"
	}
	return p
}
