package router

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// equallyNear is the difference in round trips that does not matter for the choice of a replica.
const equallyNear = 5 * time.Millisecond

// farthest returns the longest round trip to a replica of d.
func (r *Router) farthest(d *kvpb.ShardDescriptor) (far time.Duration) {
	for _, rep := range d.Replicas {
		trip, _ := r.roundTrip(kv.NodeID(rep.Node))
		far = max(far, trip)
	}
	return far
}

// distance estimates how long a request to the shard d travels: to its leader, and from there to a majority. A node
// knows only its own round trips, so they stand in for the leader's.
func (n *network) distance(d *kvpb.ShardDescriptor, self, leader kv.NodeID) time.Duration {
	var toLeader time.Duration
	trips, voters := make([]time.Duration, 0, 8), 0
	for _, rep := range d.GetReplicas() {
		if rep.Role == kvpb.ReplicaRole_ROLE_NONVOTER {
			continue
		}
		voters++
		node := kv.NodeID(rep.Node)
		if node == self {
			trips = append(trips, 0)
		} else if trip, answers := n.roundTrip(node); answers {
			trips = append(trips, trip)
			if node == leader {
				toLeader = trip
			}
		}
	}
	if len(trips) <= voters/2 {
		return toLeader
	}
	slices.Sort(trips)
	return toLeader + trips[voters/2]
}

func hasReplicaOn(d *kvpb.ShardDescriptor, node kv.NodeID) bool {
	return slices.ContainsFunc(d.Replicas, func(rep *kvpb.ReplicaDescriptor) bool { return kv.NodeID(rep.Node) == node })
}

// nearestFirst returns the replicas of d on other nodes in the order of their distance, and those that
// do not answer last. The nearest take turns.
func (r *Router) nearestFirst(d *kvpb.ShardDescriptor) []*kvpb.ReplicaDescriptor {
	trip := func(rep *kvpb.ReplicaDescriptor) time.Duration {
		if trip, answers := r.roundTrip(kv.NodeID(rep.Node)); answers {
			return trip
		}
		return math.MaxInt64
	}
	out := slices.Collect(r.remoteReplicas(d))
	if len(out) == 0 {
		return nil
	}
	least := time.Duration(math.MaxInt64)
	for _, rep := range out {
		least = min(least, trip(rep))
	}
	slices.SortStableFunc(out, func(a, b *kvpb.ReplicaDescriptor) int {
		return cmp.Compare(max(trip(a)-least, equallyNear), max(trip(b)-least, equallyNear))
	})
	return out
}
