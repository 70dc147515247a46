// Package lag writes and reads the lags of followers in the report of their leader.
package lag

import (
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/metapb"
)

// Report returns the lags of a replica's followers, none unless it leads.
func Report(s kv.ReplicaStatus) []*metapb.FollowerLag {
	var out []*metapb.FollowerLag
	for _, m := range s.Members {
		if lag, ok := s.Lags[m.ID]; ok {
			out = append(out, &metapb.FollowerLag{Node: uint64(m.ID.Node), LagMs: lag.Milliseconds()})
		}
	}
	return out
}

// Of returns the lag of the follower on a node, and reports whether the leader has measured it. leader may be nil.
func Of(leader *metapb.ReplicaReport, node kv.NodeID) (lag time.Duration, measured bool) {
	for _, f := range leader.GetFollowers() {
		if f.Node == uint64(node) {
			return time.Duration(f.LagMs) * time.Millisecond, true
		}
	}
	return 0, false
}

// Excessive reports whether the follower on a node is known to lag by more than kv.ReplicaLagMax.
func Excessive(leader *metapb.ReplicaReport, node kv.NodeID) bool {
	lag, _ := Of(leader, node)
	return lag > kv.ReplicaLagMax
}
