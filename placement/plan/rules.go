package plan

import (
	"slices"

	"github.com/quorate-db/quorate/placement/meta"
	"github.com/quorate-db/quorate/placement/metapb"
)

// ruleView is a rule, or the settings, as this round sees it.
type ruleView struct {
	record      *metapb.Rule // nil = the settings
	copies      int
	leaderZones []string
	nodes       []*nodeView // that stay and may hold copies
	// home has those of nodes that are in a leader zone. A shard keeps a voter on one of them. The
	// setting leader_zone moves no copies, and so has none.
	home  []*nodeView
	zones int // of nodes
	// unsplit: the shard still holds keys of another rule too. It is repaired, but until it has split
	// it neither loses a copy nor moves one for a rule.
	unsplit bool
}

// viewRules gives each shard its rule.
func (v *clusterView) viewRules() {
	state := v.in.State
	views := map[*metapb.Rule]*ruleView{}
	for i := range v.shards {
		s := &v.shards[i]
		d := s.record.Current
		record := state.PlacementAt(d.Start)
		if views[record] == nil {
			views[record] = v.viewRule(record)
		}
		s.rule = views[record]
		if _, ends := state.RuleEndsIn(d.Start, d.End); ends > 0 {
			r := *s.rule
			r.unsplit, r.copies = true, max(v.cfg.ReplicationFactor, meta.Voters(d))
			s.rule = &r
		}
	}
}

func (v *clusterView) viewRule(record *metapb.Rule) *ruleView {
	p := record.GetPlacement()
	r := &ruleView{record: record, copies: v.in.State.Copies(p), leaderZones: p.GetLeaderZones()}
	zones := map[string]bool{}
	for _, n := range v.nodes {
		if !n.stays() || !r.allows(n) {
			continue
		}
		r.nodes, zones[n.zone] = append(r.nodes, n), true
		if r.leadsAt(n) {
			r.home = append(r.home, n)
		}
	}
	r.zones = len(zones)
	if record == nil && v.cfg.LeaderZone != "" {
		r.leaderZones = []string{v.cfg.LeaderZone}
	}
	return r
}

// allows reports whether a node may hold a copy.
func (r *ruleView) allows(n *nodeView) bool {
	return meta.MayHold(r.record.GetPlacement(), n.node.Zone)
}

// leadsAt reports whether a node is in a leader zone.
func (r *ruleView) leadsAt(n *nodeView) bool { return slices.Contains(r.leaderZones, n.node.Zone) }

// outsideLeaderZones reports whether none of the nodes is in a leader zone, although such a node exists.
func (r *ruleView) outsideLeaderZones(nodes []*nodeView) bool {
	return len(r.home) > 0 && !slices.ContainsFunc(nodes, r.leadsAt)
}

// onlyInLeaderZone reports whether n is the only one of nodes in a leader zone.
func (r *ruleView) onlyInLeaderZone(nodes []*nodeView, n *nodeView) bool {
	return len(r.home) > 0 && r.leadsAt(n) && !slices.ContainsFunc(nodes, func(o *nodeView) bool { return o != n && r.leadsAt(o) })
}

// outside returns one of the nodes that may hold no copy, nil if there is none.
func (r *ruleView) outside(nodes []*nodeView) *nodeView {
	if i := slices.IndexFunc(nodes, func(n *nodeView) bool { return !r.allows(n) }); i >= 0 {
		return nodes[i]
	}
	return nil
}

// misplaced reports whether a copy has to move for the rule's sake.
func (r *ruleView) misplaced(nodes []*nodeView) bool {
	return r.record != nil && !r.unsplit && (r.outside(nodes) != nil || r.outsideLeaderZones(nodes))
}

// keeps reports whether a copy may go from one node to another without harm to the rule.
func (r *ruleView) keeps(nodes []*nodeView, from, to *nodeView) bool {
	return r.allows(to) && (r.leadsAt(to) || !r.onlyInLeaderZone(nodes, from))
}

// moveByRule moves a copy into the rule's zones, or else into a leader zone, and reports whether it did.
func (v *clusterView) moveByRule(s *shardView, good []*nodeView) bool {
	if !s.rule.misplaced(good) {
		return false
	}
	from, among := s.rule.outside(good), s.rule.nodes
	if from == nil {
		from, among = v.excess(s, good), s.rule.home
	}
	stay := slices.DeleteFunc(slices.Clone(good), func(n *nodeView) bool { return n == from })
	to := v.pickAmong(among, s, stay)
	if to == nil || !v.mayMove(from) || !v.quorumWithout(s, from.node.Id, to.node.Id) {
		return false
	}
	v.begin(s, to, from, metapb.MoveReason_MOVE_RULE)
	return true
}
