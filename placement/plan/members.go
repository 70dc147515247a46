package plan

import (
	"cmp"
	"slices"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/metapb"
)

// MetaVotersWanted returns how many of n nodes should vote in the meta shard: an
// odd number, because an even one survives no more failures than the odd one
// below it. Two nodes that were founded as a pair both vote: losing either's disk then
// loses nothing.
func MetaVotersWanted(n int, pair bool) int {
	n = min(n, votersMax)
	if n%2 == 0 && !(n == 2 && pair) {
		n--
	}
	return max(n, 1)
}

// members is the meta shard's configuration seen by node.
type members struct {
	voters    map[kv.NodeID]bool
	nonvoters map[kv.NodeID]bool
	zones     map[string]int // lasting voters by zone
	// lasting counts the voters that are neither gone nor leaving; parting are the others.
	lasting int
	parting []kv.Member
	// candidates are the living active nodes that follow without a vote, in order
	// of registration.
	candidates []*metapb.Node
	wanted     int // voters
}

func (v *clusterView) members() members {
	m := members{voters: map[kv.NodeID]bool{}, nonvoters: map[kv.NodeID]bool{}, zones: map[string]int{}}
	for _, member := range v.in.Members {
		if !member.Voter {
			m.nonvoters[member.ID.Node] = true
			continue
		}
		m.voters[member.ID.Node] = true
		if n := v.byID[uint64(member.ID.Node)]; n != nil && n.stays() {
			m.zones[n.zone]++
			m.lasting++
		} else {
			m.parting = append(m.parting, member)
		}
	}
	living := m.lasting
	for _, n := range v.nodes {
		id := kv.NodeID(n.node.Id)
		if m.voters[id] || n.node.State != metapb.NodeState_NODE_ACTIVE || !n.alive {
			continue
		}
		living++
		if m.nonvoters[id] {
			m.candidates = append(m.candidates, n.node)
		}
	}
	m.wanted = MetaVotersWanted(living, v.foundedAsPair())
	return m
}

// planMembers admits living nodes to the meta shard, one change at a time. First every node
// follows. Then those that have caught up get votes, and nodes that are gone lose theirs. The
// second vote is given only when a third can follow at once, because with two voters the loss
// of either stops the cluster.
func planMembers(v *clusterView) []Step {
	m, in := v.members(), v.in
	for _, node := range v.nodes {
		id := kv.NodeID(node.node.Id)
		if m.voters[id] || m.nonvoters[id] || !node.alive || node.node.State == metapb.NodeState_NODE_REMOVING && v.emptied(node) {
			continue
		}
		return []Step{{Kind: StepAddNonvoter, Server: metaServer(node.node)}}
	}
	if m.lasting >= m.wanted {
		return v.partMembers(&m)
	}
	soon := m.lasting > 1 || in.metaReady(m.candidates) > 1
	slices.SortStableFunc(m.candidates, func(a, b *metapb.Node) int { return cmp.Compare(m.zones[zoneOf(a)], m.zones[zoneOf(b)]) })
	for _, n := range m.candidates {
		if !soon && !v.expected(n) {
			continue
		}
		caughtUp, hopeful := in.metaProgress(n)
		if caughtUp {
			return []Step{{Kind: StepPromote, Server: metaServer(n)}}
		}
		if hopeful && in.betterThanRest(n, &m) {
			return nil // it will catch up; do not spend its zone's vote on another zone
		}
	}
	return nil
}

// partMembers removes the vote of a node that is gone, if enough other nodes vote. With fewer than
// three of them it keeps its vote, because removing it would not let the cluster survive more
// failures.
func (v *clusterView) partMembers(m *members) []Step {
	for _, member := range m.parting {
		n := v.byID[uint64(member.ID.Node)]
		leaving := n != nil && n.node.State == metapb.NodeState_NODE_REMOVING // forget removes it last
		if leaving || member.ID.Node == v.in.Self || n != nil && m.lasting < 3 || !v.metaQuorumWithout(member.ID.Node) {
			continue
		}
		return []Step{{Kind: StepRemoveMember, Server: member.ID}}
	}
	return nil
}

// metaReady counts the nodes whose replicas of the meta shard have caught up.
func (in *Input) metaReady(nodes []*metapb.Node) int {
	n := 0
	for _, node := range nodes {
		if caughtUp, _ := in.metaProgress(node); caughtUp {
			n++
		}
	}
	return n
}

// metaProgress reports whether a node's replica of the meta shard has caught up and, if not,
// whether it is about to.
func (in *Input) metaProgress(n *metapb.Node) (caughtUp, hopeful bool) {
	r := in.replicaReport(kv.NodeID(n.Id), kv.MetaShard)
	if r == nil {
		return false, true // not created yet
	}
	if r.Failure != "" || r.Incarnation != n.MetaIncarnation {
		return false, false
	}
	return r.AppliedIndex+catchUpEntries >= in.Commit, true
}

// betterThanRest reports whether a caught-up candidate exists only in zones that
// have more votes than n's.
func (in *Input) betterThanRest(n *metapb.Node, m *members) bool {
	for _, other := range m.candidates {
		if caughtUp, _ := in.metaProgress(other); caughtUp && m.zones[zoneOf(other)] <= m.zones[zoneOf(n)] {
			return false
		}
	}
	return true
}

// metaServer returns the server id of a node's replica of the meta shard.
func metaServer(n *metapb.Node) kv.ServerID {
	return kv.ServerID{Node: kv.NodeID(n.Id), Shard: kv.MetaShard, Incarnation: n.MetaIncarnation}
}
