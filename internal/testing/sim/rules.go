package sim

import (
	"bytes"
	"context"
	"fmt"
	"slices"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/placement/meta"
	"github.com/quorate-db/quorate/placement/metapb"
)

// ruleChanges set, replace and delete placement rules.
var ruleChanges = []fault{
	{4, (*nemesis).setRule},
	{1, (*nemesis).deleteRule},
}

func (n *nemesis) ruleName() string { return fmt.Sprint("r", n.rng.IntN(4)) }

// setRule sets a rule for the keys of an initial shard, or for one group among them. The cluster may
// refuse it.
func (n *nemesis) setRule() {
	key := keyOf(n.rng.IntN(n.c.config.Shards), n.rng.IntN(n.c.config.Groups), 0)
	r := kv.Rule{Name: n.ruleName(), Prefix: []byte(key[:4+4*n.rng.IntN(2)]), Copies: []int{0, 0, 3, 5}[n.rng.IntN(4)]}
	var zones []string
	for _, i := range n.rng.Perm(n.c.config.Zones) {
		zones = append(zones, fmt.Sprint("z", i+1))
	}
	r.LeaderZones, r.Zones = zones[:min(n.rng.IntN(3), 1)], zones[:n.rng.IntN(len(zones)+1)]
	_ = n.ask("set-rule", fmt.Sprintf("%s: %q led in %v, %d copies in %v", r.Name, r.Prefix, r.LeaderZones, r.Copies, r.Zones),
		func(ctx context.Context, to admin) error { return to.SetRule(ctx, r) })
}

func (n *nemesis) deleteRule() {
	name := n.ruleName()
	_ = n.ask("delete-rule", name, func(ctx context.Context, to admin) error { return to.DeleteRule(ctx, name) })
}

// dropImpossibleRules deletes, as an operator would, the rules whose machines have left the cluster.
func (c *Cluster) dropImpossibleRules() {
	state, members := c.state(), c.members()
	if state == nil || len(members) == 0 || members[0].server() == nil {
		return
	}
	for _, r := range state.Rules() {
		if r.Placement == nil {
			continue
		}
		p, nodes, home := r.Placement, 0, len(r.Placement.LeaderZones) == 0
		for _, n := range members {
			if known := state.Node(n.ID()); known.GetState() == metapb.NodeState_NODE_ACTIVE && meta.MayHold(p, known.Zone) {
				nodes, home = nodes+1, home || slices.Contains(p.LeaderZones, known.Zone)
			}
		}
		if nodes < state.Copies(p) || !home {
			ctx, cancel := context.WithTimeout(context.Background(), askWithin)
			c.note("delete rule %s, which cannot be met: %v", r.Name, members[0].server().Control().DeleteRule(ctx, r.Name))
			cancel()
		}
	}
}

// ruleOf returns the placement of a shard, nil if it has no rule, and describes an end of a prefix that
// lies inside the shard. It does not use the meta state's index of rules.
func (c *Cluster) ruleOf(d *kvpb.ShardDescriptor) (p *metapb.PlacementPart, problem string) {
	state := c.state()
	if state == nil {
		return nil, ""
	}
	for _, r := range state.Rules() { // a longer prefix of the same key comes later
		for _, end := range [][]byte{r.Prefix, kv.PrefixEnd(r.Prefix)} {
			if end != nil && !bytes.Equal(end, d.Start) && kv.ShardSpan(d).Contains(end) {
				problem = fmt.Sprintf("shard %d has not split at %q for rule %s", d.Shard, end, r.Name)
			}
		}
		if r.Placement != nil && bytes.HasPrefix(d.Start, r.Prefix) {
			p = r.Placement
		}
	}
	return p, problem
}

func (n *Node) zoneName() string { return fmt.Sprint("z", n.zone()) }

// ledAway describes a shard that is led from outside the leader zones of its rule, "" if there is none.
func (c *Cluster) ledAway(state *meta.State) string {
	for _, s := range state.Shards() {
		p, _ := c.ruleOf(s.Current)
		if len(p.GetLeaderZones()) == 0 {
			continue
		}
		leadsAtHome := func(n *Node) bool {
			running := n.server()
			if running == nil || !slices.Contains(p.LeaderZones, n.zoneName()) {
				return false
			}
			r, ok := running.Host().Replica(kv.ShardID(s.Current.Shard))
			return ok && r.Status().Role == kv.RoleLeader
		}
		if !slices.ContainsFunc(c.members(), leadsAtHome) {
			return fmt.Sprintf("shard %d is not led from %v", s.Current.Shard, p.LeaderZones)
		}
	}
	return ""
}
