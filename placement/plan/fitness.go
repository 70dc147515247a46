package plan

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/metapb"
)

const (
	// BlameAfter is how long reports must blame a node for broken links before its leaders leave. The
	// reports of both ends of a link do not arrive together.
	BlameAfter = 2 * ReportEvery
	// UnfitRest is how long leaders keep away from a node after its links or its disk have recovered.
	UnfitRest = time.Minute
)

// BlamedLinks returns the broken links between living nodes, each under the end that has more of them.
// If both ends have as many, it is under both. The nodes of a list are in order.
func BlamedLinks(health map[kv.NodeID]Health) map[kv.NodeID][]kv.NodeID {
	links := map[kv.NodeID][]kv.NodeID{}
	for node, h := range health {
		for _, id := range h.Report.GetBrokenLinks() {
			if other := kv.NodeID(id); h.Liveness == Alive && health[other].Liveness == Alive && !slices.Contains(links[node], other) {
				links[node], links[other] = append(links[node], other), append(links[other], node)
			}
		}
	}
	blamed := map[kv.NodeID][]kv.NodeID{}
	for node, others := range links {
		for _, other := range slices.Sorted(slices.Values(others)) {
			if len(others) >= len(links[other]) {
				blamed[node] = append(blamed[node], other)
			}
		}
	}
	return blamed
}

// prefer returns the nodes for which good holds, or all if there is none. It reuses the slice.
func prefer(nodes []*nodeView, good func(*nodeView) bool) []*nodeView {
	if !slices.ContainsFunc(nodes, good) {
		return nodes
	}
	return slices.DeleteFunc(nodes, func(n *nodeView) bool { return !good(n) })
}

func (v *clusterView) hasFastDisk(n *nodeView) bool {
	return !v.in.Health[kv.NodeID(n.node.Id)].SlowDisk
}

func (v *clusterView) wellLinked(n *nodeView) bool {
	return !v.in.Health[kv.NodeID(n.node.Id)].BadlyLinked
}

// brokenLinks reports the links whose requests go through other nodes.
func (f *findings) brokenLinks() {
	blamed := BlamedLinks(f.in.Health)
	for _, n := range f.nodes {
		id := kv.NodeID(n.node.Id)
		var names, addresses []string
		for _, other := range blamed[id] {
			if o := f.byID[uint64(other)]; o != nil && (id < other || !slices.Contains(blamed[other], id)) { // once for both ends
				names, addresses = append(names, o.node.Name), append(addresses, o.node.PeerAddress)
			}
		}
		if len(names) == 0 {
			continue
		}
		f.add(kv.SeverityWarning, &metapb.Problem{Code: "node-unreachable", Node: n.node.Id,
			Summary: fmt.Sprintf("node %s has no direct connection to %s; requests go through other nodes", n.node.Name, strings.Join(names, ", ")),
			Help:    fmt.Sprintf("check the network and the firewalls between %s and %s", n.node.PeerAddress, strings.Join(addresses, ", "))})
	}
}

// slowDisks reports disks that are far slower than those of other nodes, or hang.
func (f *findings) slowDisks() {
	for _, n := range f.nodes {
		took := time.Duration(f.in.Health[kv.NodeID(n.node.Id)].Report.GetSlowDiskMs()) * time.Millisecond
		if !n.alive || took == 0 {
			continue
		}
		f.add(kv.SeverityWarning, &metapb.Problem{Code: "disk-slow", Node: n.node.Id,
			Summary: fmt.Sprintf("the disk of node %s is slow or hangs: a write has taken %s", n.node.Name, took.Round(10*time.Millisecond)),
			Help:    "check that disk and what else uses it; other nodes lead meanwhile. If the disk is failing, add a node and remove this one",
			Command: "quorate nodes remove " + n.node.Name})
	}
}
