package peer

import (
	"time"

	"github.com/quorate-db/quorate/kv"
)

// RoundTripMax is the longest round trip between two nodes that the default settings are made for.
const RoundTripMax = 400 * time.Millisecond

// roundTrips holds how long the latest pings took on the way in use.
type roundTrips struct {
	took [8]time.Duration
	next int
}

func (s *roundTrips) add(took time.Duration) {
	s.took[s.next] = max(took, time.Microsecond)
	s.next = (s.next + 1) % len(s.took)
}

// least returns the shortest, 0 if there is none. Load and pauses only ever add to a round trip, so
// the shortest is the distance, and a busy node does not seem far away.
func (s *roundTrips) least() (least time.Duration) {
	for _, took := range s.took {
		if least == 0 || took > 0 && took < least {
			least = took
		}
	}
	return least
}

// distances is what the pings have shown until the latest round. It is not changed once published.
type distances struct {
	to       map[kv.NodeID]distance
	farthest time.Duration
}

type distance struct {
	roundTrip time.Duration
	answers   bool
}

func (r *Relay) publishDistances() {
	r.mu.Lock()
	defer r.mu.Unlock()
	all := &distances{to: make(map[kv.NodeID]distance, len(r.routes))}
	for id, p := range r.routes {
		d := p.trips.least()
		all.to[id] = distance{d, d > 0 && p.unanswered <= silentRounds}
		all.farthest = max(all.farthest, d)
	}
	r.distances.Store(all)
}

// RoundTrip returns the round trip to a member, 0 if it was never measured, and reports whether the
// member still answers. It takes no lock.
func (r *Relay) RoundTrip(node kv.NodeID) (d time.Duration, answers bool) {
	to := r.distances.Load().to[node]
	return to.roundTrip, to.answers
}

// Farthest returns the longest round trip to any member.
func (r *Relay) Farthest() time.Duration { return r.distances.Load().farthest }
