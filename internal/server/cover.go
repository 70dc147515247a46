package server

import (
	"bytes"
	"slices"

	"github.com/quorate-db/quorate/kv"
)

// held is a shard that a node holds. Where two have the same key, the one with the
// higher generation owns it.
type held struct {
	shard      kv.ShardID
	generation uint64
	span
}

// span is the keys from start up to end. An empty end has no bound.
type span struct{ start, end []byte }

func (s span) has(key []byte) bool {
	return kv.Span{Start: s.start, End: s.end}.Contains(key)
}

// cover says how the shards that one node holds fit together. A node that missed splits,
// merges or moves holds replicas of different ages: ranges may overlap or be missing.
type cover struct {
	outdated []kv.ShardID          // own no key
	cuts     map[kv.ShardID][]byte // own a part: the first key at which that changes
	gaps     []span                // that no shard has
}

func coverOf(all []held) cover {
	points := [][]byte{nil}
	for _, h := range all {
		points = append(points, h.start)
		if len(h.end) > 0 {
			points = append(points, h.end)
		}
	}
	slices.SortFunc(points, bytes.Compare)
	points = slices.CompactFunc(points, bytes.Equal)

	c := cover{cuts: map[kv.ShardID][]byte{}}
	owners := make([]int, len(points)) // of the keys from each point on, an index of all; -1 = none
	for i, point := range points {
		owners[i] = -1
		for k, h := range all {
			if h.has(point) && (owners[i] < 0 || h.generation > all[owners[i]].generation) {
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
		c.gaps = append(c.gaps, span{start: point, end: end})
	}
	for k, h := range all {
		owns, first := false, slices.IndexFunc(points, func(p []byte) bool { return bytes.Equal(p, h.start) })
		for i := first; i < len(points) && h.has(points[i]); i++ {
			owns = owns || owners[i] == k
			if _, cut := c.cuts[h.shard]; !cut && (owners[i] == k) != (owners[first] == k) {
				c.cuts[h.shard] = points[i]
			}
		}
		if !owns {
			c.outdated = append(c.outdated, h.shard)
		}
	}
	return c
}
