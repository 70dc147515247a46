package server

import (
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/peer"
)

// memberIDs returns the nodes of the cluster as far as this node knows them.
func (n *Node) memberIDs() []kv.NodeID {
	var out []kv.NodeID
	for _, m := range n.machine.State().Members() {
		out = append(out, kv.NodeID(m.Id))
	}
	return out
}

// relay returns the mesh of a running node.
func (n *Node) relay() *peer.Relay { return n.mesh.(*peer.Relay) }

// silent returns how long a node has not answered this one, neither directly nor through another.
func (n *Node) silent(node kv.NodeID) time.Duration { return n.relay().Silent(node) }

// leadershipObstacles returns what keeps this node from leading well, for its reports.
func (n *Node) leadershipObstacles() (brokenLinks []kv.NodeID, slowDisk time.Duration) {
	return n.relay().Broken(), n.host.SlowDisk()
}
