package meta

import (
	"slices"
	"strings"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/placement/metapb"
)

// CopiesOf returns how many copies a shard should have.
func (s *State) CopiesOf(d *kvpb.ShardDescriptor) int {
	return s.Copies(s.PlacementAt(d.GetStart()).GetPlacement())
}

// checkMoveByRule refuses a copy outside the zones of the shard's rule, and a move by hand that takes
// the last copy from its leader zones, because the planner would undo it.
func (s *draft) checkMoveByRule(d *kvpb.ShardDescriptor, c *metapb.BeginMove) error {
	rule := s.PlacementAt(d.Start)
	if rule == nil || c.Add == 0 {
		return nil
	}
	p, target := rule.Placement, s.Node(kv.NodeID(c.Add))
	if !MayHold(p, target.GetZone()) {
		return kv.Errorf(kv.CodeConflict, kv.OutcomeNotApplied, "rule %s keeps shard %d in %s, and node %s is not there",
			rule.Name, d.Shard, strings.Join(p.Zones, ", "), target.GetName())
	}
	home := func(node uint64) bool { return slices.Contains(p.LeaderZones, s.Node(kv.NodeID(node)).GetZone()) }
	stays := func(r *kvpb.ReplicaDescriptor) bool { return r.Node != c.Remove && home(r.Node) }
	if c.Ordered && home(c.Remove) && !home(c.Add) && !slices.ContainsFunc(d.Replicas, stays) {
		return kv.Errorf(kv.CodeConflict, kv.OutcomeNotApplied, "rule %s has shard %d led from %s, and this is its last copy there",
			rule.Name, d.Shard, strings.Join(p.LeaderZones, ", "))
	}
	return nil
}

// checkRemovalByRules refuses to remove a node whose voters would have nowhere to go.
func (s *draft) checkRemovalByRules(node uint64) error {
	checked := map[*metapb.Rule]bool{nil: true}
	for _, h := range s.shards {
		rule := s.PlacementAt(h.Current.Start)
		if checked[rule] || ReplicaOf(h.Current, node).GetRole() != kvpb.ReplicaRole_ROLE_VOTER {
			continue
		}
		checked[rule] = true
		stay := 0
		for _, n := range s.nodes {
			leaves := n.Id == node || n.State == metapb.NodeState_NODE_REMOVING || n.State == metapb.NodeState_NODE_REMOVED
			if !leaves && MayHold(rule.Placement, n.Zone) {
				stay++
			}
		}
		if copies := s.Copies(rule.Placement); stay < copies {
			return kv.Errorf(kv.CodeConflict, kv.OutcomeNotApplied, "without node %s, rule %s cannot be met: %s: add a node first, or change the rule",
				s.NodeName(node), rule.Name, TooFewNodes(rule.Placement, copies, stay))
		}
	}
	return nil
}
