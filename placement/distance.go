package placement

import (
	"time"

	"github.com/quorate-db/quorate/kv"
)

// Distances are the measured round trips from this node to the others. Peers may implement it.
type Distances interface {
	// RoundTrip returns 0 if it is not known, and reports whether the node answers.
	RoundTrip(kv.NodeID) (time.Duration, bool)
	Farthest() time.Duration
}

// RoundTrip returns the round trip from this node to another that answers, otherwise 0.
func (c *Control) RoundTrip(node kv.NodeID) time.Duration {
	if distances, ok := c.agent.peers.(Distances); ok {
		if d, answers := distances.RoundTrip(node); answers {
			return d
		}
	}
	return 0
}

// farthest returns the longest round trip to any node. Timeouts add it for each that they cover.
func farthest(peers Peers) time.Duration {
	if distances, ok := peers.(Distances); ok {
		return distances.Farthest()
	}
	return 0
}
