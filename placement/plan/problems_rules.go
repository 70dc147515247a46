package plan

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/meta"
	"github.com/quorate-db/quorate/placement/metapb"
)

// awayMax is how long a shard may be led from outside its rule's leader zones before that is a problem.
const awayMax = time.Minute

// rules reports the rules that are not met and that no move will meet, and leaders that cannot return.
func (f *findings) rules() {
	if zone := f.cfg.LeaderZone; zone != "" && !slices.ContainsFunc(f.nodes, func(n *nodeView) bool { return n.node.Zone == zone }) {
		f.add(kv.SeverityWarning, &metapb.Problem{Code: "leader-zone-empty",
			Summary: fmt.Sprintf("the setting leader_zone is %q, and no node is in that zone", zone),
			Help:    "start a node with that --zone, or change the setting", Command: "quorate config set leader_zone="})
	}
	if !f.heard {
		return
	}
	shards := map[*metapb.Rule][]*shardView{}
	for i := range f.shards {
		if s := &f.shards[i]; s.rule.record != nil && !s.rule.unsplit {
			shards[s.rule.record] = append(shards[s.rule.record], s)
		}
	}
	for _, record := range f.in.State.Rules() {
		if list := shards[record]; len(list) > 0 {
			f.ruleUnmet(list[0].rule, list)
			f.leadersAway(list[0].rule, list)
		}
	}
}

func (f *findings) ruleUnmet(r *ruleView, shards []*shardView) {
	p := r.record.Placement
	var all, stuck []uint64
	for _, s := range shards {
		if all = append(all, uint64(s.id)); f.stuck(s) {
			stuck = append(stuck, uint64(s.id))
		}
	}
	var cause, help string
	switch {
	case len(r.nodes) < r.copies && (p.Copies != 0 || len(p.Zones) > 0):
		stuck, cause, help = all, meta.TooFewNodes(p, r.copies, len(r.nodes)), "add a node there, or give the rule more zones or fewer copies"
	case len(r.leaderZones) > 0 && len(r.home) == 0:
		stuck, cause = all, "it wants leaders in "+strings.Join(r.leaderZones, ", ")+", and no node is left there"
		help = "add a node there, or give the rule other leader zones"
	case len(stuck) > 0 && len(r.nodes) >= r.copies:
		cause, help = "the nodes that should take a copy are down, draining or short of space", "bring such a node back, or add one in the rule's zones"
	default:
		return
	}
	f.add(kv.SeverityWarning, &metapb.Problem{Code: "rule-unmet", Shard: single(stuck), Help: help, Command: "quorate rules",
		Summary: fmt.Sprintf("rule %s is not met for %s: %s", r.record.Name, shardNames(stuck), cause)})
}

// stuck reports whether a shard needs a new copy for its rule, and no node could take it.
func (f *findings) stuck(s *shardView) bool {
	if s.busy {
		return false
	}
	good, _, copies, _ := f.sort(s)
	among := s.rule.nodes
	switch {
	case len(good)+len(copies) < s.rule.copies || len(good) == s.rule.copies && s.rule.outside(good) != nil:
	case s.rule.outsideLeaderZones(good) && len(copies) == 0:
		among = s.rule.home
	default:
		return false
	}
	return !slices.ContainsFunc(among, func(n *nodeView) bool {
		return n.alive && n.node.State == metapb.NodeState_NODE_ACTIVE && n.fits(s.bytes) && !s.holds(n)
	})
}

// leadersAway reports shards whose voter in a leader zone does not take over. Those without such a
// voter are getting one, or their rule is unmet.
func (f *findings) leadersAway(r *ruleView, shards []*shardView) {
	var away []uint64
	var node *nodeView
	leaders := leaderPlan{clusterView: f.clusterView, in: f.in}
	for _, s := range shards {
		lead, home := f.in.Leads[s.id], slices.IndexFunc(s.nodes, r.leadsAt)
		if home < 0 || s.busy || s.leader == nil || r.leadsAt(s.leader) || f.in.Now.Sub(lead.Since) < awayMax {
			continue
		}
		if !slices.ContainsFunc(leaders.mayLead(s, lead.Node), r.leadsAt) || f.in.Waiting[leaderKey(s.id)] != "" {
			away, node = append(away, uint64(s.id)), s.nodes[home]
		}
	}
	if node == nil {
		return
	}
	cause, help := "has not taken over", "see that node's log"
	switch {
	case !node.alive:
		cause, help = "does not report", "start it again"
	case node.node.State != metapb.NodeState_NODE_ACTIVE:
		cause, help = "is "+meta.StateWord(node.node.State), "nothing, if that is intended"
	case node.full() || !f.hasFastDisk(node):
		cause, help = "has a full or slow disk", "check that disk"
	}
	f.add(kv.SeverityWarning, &metapb.Problem{Code: "leader-away", Shard: single(away), Node: node.node.Id,
		Summary: fmt.Sprintf("rule %s: %s led from outside %s: node %s %s", r.record.Name, countOf(len(away), "shard is", "shards are"),
			strings.Join(r.leaderZones, ", "), node.node.Name, cause),
		Help: help + "; leaders return by themselves", Command: "quorate shards"})
}
