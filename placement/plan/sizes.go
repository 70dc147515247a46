package plan

import (
	"time"

	"github.com/quorate-db/quorate/kv"
)

const (
	// Shards grow so that the fullest node could hold its data in replicasFew of them. Halves of that
	// size make twice as many. With more than replicasMany on a node, small neighbours merge.
	replicasFew  = 32
	replicasMany = 2 * replicasFew
	// A shard splits at 1/shardsPerDisk of the smallest disk at the latest: a disk must hold several
	// shards, or no move could even out free space. splitBytesLeast bounds that.
	shardsPerDisk   = 10
	splitBytesLeast = 8 << 20
	// slowestRate is the bytes per second that a healthy node reads or copies at least.
	slowestRate = 4 << 20
)

// shardSizes are the sizes at which shards split and merge in this round.
type shardSizes struct {
	split, merge int64 // 0 = never
	grows        bool  // the setting grow_bytes is in effect
	grown        bool  // split is above split_bytes
	crowded      bool  // merge is raised, because a node has many replicas
	unknown      bool  // split would be too low, because reports are missing
}

// chooseSizes derives the sizes from the settings, the data and the disks (decision 0022).
func (v *clusterView) chooseSizes() shardSizes {
	c := &v.cfg
	z := shardSizes{split: c.SplitBytes, merge: c.MergeBytes}
	z.grows = c.GrowBytes > 0 && c.SplitBytes == kv.DefaultClusterConfig().SplitBytes && v.in.State.Level() >= kv.Level4
	if z.grows {
		z.split = max(z.split, min(v.fullestBytes()/replicasFew, c.GrowBytes))
	}
	for _, n := range v.nodes {
		health := v.in.Health[kv.NodeID(n.node.Id)]
		z.unknown = z.unknown || z.grows && health.Liveness == Unheard
		z.crowded = z.crowded || z.grows && z.merge > 0 && n.replicas > replicasMany
		// A disk that other programs have filled counts with its whole size, so that it does not shatter
		// the shards.
		size := health.Report.GetDisk().GetSize()
		if most := max(size/shardsPerDisk, splitBytesLeast); size > 0 && n.stays() && most < z.split {
			z.split, z.merge = most, min(z.merge, most/kv.MergeShare)
		}
	}
	if z.grown = z.split > c.SplitBytes; z.crowded {
		// A merged shard has to grow by half to split, and two halves to shrink by a third to merge.
		z.merge = z.split / 3 * 2
	}
	return z
}

// fullestBytes returns the most data that a node holds in shards that can split.
func (v *clusterView) fullestBytes() int64 {
	fixed := map[*nodeView]int64{}
	for _, r := range v.in.State.Rules() {
		if s := v.shard(v.in.State.ShardOf(r.Prefix).GetShard()); s != nil && r.Keyspace != nil {
			for _, n := range s.nodes {
				fixed[n] += s.bytes
			}
		}
	}
	most := int64(0)
	for _, n := range v.nodes {
		most = max(most, n.bytes-fixed[n])
	}
	return most
}

// ReadTime returns how long a node may take to read a shard of a size.
func ReadTime(bytes int64) time.Duration { return time.Duration(bytes/slowestRate) * time.Second }

// copyTime returns how long it may take to copy a replica, while its node sends others too.
func (v *clusterView) copyTime(s *shardView) time.Duration {
	if s == nil {
		return 0
	}
	rate := int64(slowestRate)
	if v.cfg.SnapshotRate > 0 {
		rate = min(rate, max(v.cfg.SnapshotRate/int64(v.cfg.MovesPerNode), 1))
	}
	return time.Duration(s.bytes/rate) * time.Second
}
