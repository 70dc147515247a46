package wire

import (
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/peer"
)

// RoundTrip returns the measured round trip to a node, 0 if it is not known.
func RoundTrip(mesh peer.Mesh, node kv.NodeID) (d time.Duration) {
	if relay, ok := mesh.(*peer.Relay); ok {
		d, _ = relay.RoundTrip(node)
	}
	return d
}

// Within reports whether the round trip to a node is known to be below a limit. On a mesh that does not measure, all are.
func Within(mesh peer.Mesh, node kv.NodeID, limit time.Duration) bool {
	relay, ok := mesh.(*peer.Relay)
	if !ok {
		return true
	}
	d, _ := relay.RoundTrip(node)
	return d > 0 && d < limit
}

// Answers reports whether a node is known to answer pings.
func Answers(mesh peer.Mesh, node kv.NodeID) (answers bool) {
	if relay, ok := mesh.(*peer.Relay); ok {
		_, answers = relay.RoundTrip(node)
	}
	return answers
}

// Farthest returns the longest measured round trip to any node.
func Farthest(mesh peer.Mesh) time.Duration {
	if relay, ok := mesh.(*peer.Relay); ok {
		return relay.Farthest()
	}
	return 0
}

// Allowance returns what a timeout adds for one round trip to a node. Until the distance is measured,
// as while a cluster is founded, the node may be anywhere.
func Allowance(mesh peer.Mesh, node kv.NodeID) time.Duration {
	d := RoundTrip(mesh, node)
	if _, measures := mesh.(*peer.Relay); measures && d == 0 {
		return peer.RoundTripMax
	}
	return 2 * d
}
