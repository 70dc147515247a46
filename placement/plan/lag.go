package plan

import (
	"fmt"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/placement/internal/lag"
	"github.com/quorate-db/quorate/placement/metapb"
)

// leaderReport returns the report of a shard's leader, nil if there is none.
func (in *Input) leaderReport(shard kv.ShardID) *metapb.ReplicaReport {
	if shard == kv.MetaShard {
		return in.replicaReport(in.Self, shard)
	}
	return in.replicaReport(in.Leads[shard].Node, shard)
}

// lags reports whether the replica of a shard on a node is too far behind to be counted on.
func (in *Input) lags(node kv.NodeID, shard kv.ShardID) bool {
	return lag.Excessive(in.leaderReport(shard), node)
}

// laggingReplicas reports the voters that lag, in one problem for each node. Dead nodes and failed replicas have
// problems of their own.
func (f *findings) laggingReplicas() {
	shards, worst := map[kv.NodeID][]uint64{}, map[kv.NodeID]time.Duration{}
	look := func(node kv.NodeID, shard kv.ShardID) {
		behind, _ := lag.Of(f.in.leaderReport(shard), node)
		if behind > kv.ReplicaLagMax && f.failure(uint64(node), shard) == "" {
			shards[node], worst[node] = append(shards[node], uint64(shard)), max(worst[node], behind)
		}
	}
	for _, m := range f.in.Members {
		if m.Voter {
			look(m.ID.Node, kv.MetaShard)
		}
	}
	for i := range f.shards {
		for _, r := range f.shards[i].record.Current.Replicas {
			if r.Role == kvpb.ReplicaRole_ROLE_VOTER {
				look(kv.NodeID(r.Node), f.shards[i].id)
			}
		}
	}
	for _, n := range f.nodes {
		id := kv.NodeID(n.node.Id)
		if !n.alive || len(shards[id]) == 0 {
			continue
		}
		f.add(kv.SeverityWarning, &metapb.Problem{
			Code: "replica-lagging", Node: n.node.Id, Shard: single(shards[id]), SinceMs: f.in.Now.Add(-worst[id]).UnixMilli(),
			Summary: fmt.Sprintf("node %s lags by %s in %s: if another replica fails, writes may wait until it has caught up",
				n.node.Name, worst[id].Round(time.Second), shardNames(shards[id])),
			Help:    "stop no other node meanwhile; if the lag does not shrink, check this node's link and disk",
			Command: "quorate shards",
		})
	}
}
