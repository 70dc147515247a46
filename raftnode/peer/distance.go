package peer

import (
	"slices"
	"time"

	"github.com/quorate-db/quorate/kv"
)

// RoundTripMax is the longest round trip between two nodes that the default settings are made for.
const RoundTripMax = 400 * time.Millisecond

// roundTrips derives the distance of a peer from the latest pings on the way in use.
type roundTrips struct {
	took     [8]time.Duration
	next     int
	distance time.Duration // 0 before the first ping
}

// add notes a ping. Load only ever adds to a round trip, so a shorter one counts at once. A lasting
// overload delays every ping, but each by another amount. So the distance rises only if the pings
// differ much less from each other than from the old distance.
func (s *roundTrips) add(took time.Duration) {
	took = max(took, time.Microsecond)
	s.took[s.next] = took
	s.next = (s.next + 1) % len(s.took)
	least, most := slices.Min(s.took[:]), slices.Max(s.took[:])
	switch {
	case s.distance == 0 || took < s.distance:
		s.distance = took
	case most-least < (least-s.distance)/2:
		s.distance = least
	}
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
		d := p.trips.distance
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
