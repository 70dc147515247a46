package raftnode

import (
	"slices"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/internal/wire"
)

// nearby is the round trip below which nodes count as local.
const nearby = 10 * time.Millisecond

// farthestVoter returns the longest measured round trip to a voter, apart from one on the given node.
func (r *Replica) farthestVoter(except kv.NodeID) (d time.Duration) {
	for _, m := range r.members() {
		if m.Voter && m.ID.Node != except {
			d = max(d, wire.RoundTrip(r.host.opts.Mesh, m.ID.Node))
		}
	}
	return d
}

// majorityTrip returns the measured round trip within which a majority of the voters answers.
func (r *Replica) majorityTrip() time.Duration {
	trips := make([]time.Duration, 0, 8)
	for _, m := range r.members() {
		if m.Voter {
			trips = append(trips, wire.RoundTrip(r.host.opts.Mesh, m.ID.Node))
		}
	}
	if len(trips) == 0 {
		return 0
	}
	slices.Sort(trips)
	return trips[len(trips)/2]
}

// If the majority is far away, a write that waits for the entry in flight loses up to a round trip.
// The leader then sends up to entriesPerTrip entries in a round trip. It needs a few more lanes,
// because an entry also waits for disks. A lane that finds Raft's queue full waits there.
const (
	entriesPerTrip = 10
	distantLanes   = entriesPerTrip + 2
)

// followDistance adapts the proposer to the distance of the majority. The caller is a lane that
// holds the turn.
func (w *proposer) followDistance() {
	trip := wire.Farthest(w.r.host.opts.Mesh)
	if trip >= nearby { // only then is it worth copying the configuration
		trip = w.r.majorityTrip()
	}
	if trip < nearby {
		trip = 0
	}
	w.load.distance.Store(int64(trip))
	w.queue.space(trip / entriesPerTrip)
	if trip > 0 && !w.widened {
		w.widened = true
		for range distantLanes - entriesInFlight {
			w.r.wg.Add(1)
			go w.lane()
		}
	}
}
