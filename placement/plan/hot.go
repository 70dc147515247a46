package plan

import "slices"

// coreShare is the multiple of split_load from which a shard splits even if no other node can take a
// half. A replica applies its entries on one core, and at the default setting such a load keeps
// about half of that core busy. Machines that serve so much have other cores. A node with dozens of
// replicas has work for them already, so this ends there if shards grow.
const coreShare = 8

// splitHelps reports whether another node or core can take work from a busy shard. If not, a split
// only spreads the same writes over more log entries, each of which has a fixed cost.
func (v *clusterView) splitHelps(s *shardView) bool {
	if s.load > coreShare*v.cfg.SplitLoad && (!v.sizes.grows || s.leader.replicas < replicasFew) {
		return true
	}
	if splitsByWork(v) {
		return false // Revise decides
	}
	loads := map[*nodeView]float64{} // every replica does the work of its shard's writes
	for i := range v.shards {
		for _, n := range v.shards[i].nodes {
			loads[n] += v.shards[i].load
		}
	}
	busiest := 0.0
	for _, n := range s.nodes {
		busiest = max(busiest, loads[n])
	}
	return slices.ContainsFunc(v.nodes, func(n *nodeView) bool {
		return n.target && !slices.Contains(s.nodes, n) && loads[n]+s.load/2 < busiest
	})
}
