package recovery

import (
	"bytes"
	"slices"

	"github.com/quorate-db/quorate/kv"
)

// localShard is a shard that a node holds. Where two have the same key, the one with the
// higher generation owns it.
type localShard struct {
	shard      kv.ShardID
	generation uint64
	kv.Span
}

// cover says how the shards that one node holds fit together. A node that missed splits,
// merges or moves holds replicas of different ages: ranges may overlap or be missing.
type cover struct {
	outdated  []kv.ShardID          // own no key
	splitKeys map[kv.ShardID][]byte // own a part: the first key at which that changes
	gaps      []kv.Span             // that no shard has
}

func coverOf(all []localShard) cover {
	points := [][]byte{nil}
	for _, h := range all {
		points = append(points, h.Start)
		if len(h.End) > 0 {
			points = append(points, h.End)
		}
	}
	slices.SortFunc(points, bytes.Compare)
	points = slices.CompactFunc(points, bytes.Equal)

	c := cover{splitKeys: map[kv.ShardID][]byte{}}
	owners := make([]int, len(points)) // of the keys from each point on, an index of all; -1 = none
	for i, point := range points {
		owners[i] = -1
		for k, h := range all {
			if h.Contains(point) && (owners[i] < 0 || h.generation > all[owners[i]].generation) {
				owners[i] = k
			}
		}
		if owners[i] >= 0 {
			continue
		}
		var end []byte
		if i+1 < len(points) {
			end = points[i+1]
		}
		c.gaps = append(c.gaps, kv.Span{Start: point, End: end})
	}
	for k, h := range all {
		owns, first := false, slices.IndexFunc(points, func(p []byte) bool { return bytes.Equal(p, h.Start) })
		for i := first; i < len(points) && h.Contains(points[i]); i++ {
			owns = owns || owners[i] == k
			if _, cut := c.splitKeys[h.shard]; !cut && (owners[i] == k) != (owners[first] == k) {
				c.splitKeys[h.shard] = points[i]
			}
		}
		if !owns {
			c.outdated = append(c.outdated, h.shard)
		}
	}
	return c
}
