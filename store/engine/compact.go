package engine

import (
	"bytes"
	"context"
	"slices"

	"github.com/cockroachdb/pebble/v2"
)

// Compactor is an Engine that frees the space of deleted keys on request.
type Compactor interface {
	// Compact rewrites [start, end) without its deleted keys, except those that an open snapshot
	// shows. It works in slices, so that it needs little free space. ctx ends it between two.
	Compact(ctx context.Context, start, end []byte) error
}

// StepCounter is an Iterator that knows how much work its moves were.
type StepCounter interface {
	// Steps returns the number of entries that the iterator has passed, including deleted keys that
	// no compaction has removed yet.
	Steps() int
}

// sliceBytes is about how much one step of Compact reads.
const sliceBytes = 16 << 20

func (e *pebbleEngine) Compact(ctx context.Context, start, end []byte) error {
	// Pebble would flush too, but would wait for ever on a full disk.
	if err := e.Flush(); err != nil {
		return err
	}
	bounds, err := e.slices(start, end)
	for i := 1; i < len(bounds) && err == nil; i++ {
		if e.brake.FlushFails() {
			return errFlushFailed
		}
		err = e.db.Compact(ctx, bounds[i-1], bounds[i], false)
	}
	return asCorrupt(err)
}

// slices returns ascending keys from start to end with about sliceBytes of tables between them.
func (e *pebbleEngine) slices(start, end []byte) ([][]byte, error) {
	levels, err := e.db.SSTables(pebble.WithKeyRangeFilter(start, end))
	if err != nil {
		return nil, err
	}
	tables := slices.Concat(levels...)
	slices.SortFunc(tables, func(x, y pebble.SSTableInfo) int { return bytes.Compare(x.Largest.UserKey, y.Largest.UserKey) })
	bounds, size := [][]byte{start}, uint64(0)
	for _, t := range tables {
		// Pebble's compactions include their end. The bound follows the table, so that the next slice leaves it out.
		bound := e.successor(t.Largest.UserKey)
		if size += t.Size; size >= sliceBytes && bytes.Compare(bounds[len(bounds)-1], bound) < 0 && bytes.Compare(bound, end) < 0 {
			bounds, size = append(bounds, bound), 0
		}
	}
	if bytes.Compare(bounds[len(bounds)-1], end) < 0 {
		bounds = append(bounds, end)
	}
	return bounds, nil
}

// successor returns the least key above key. A suffix keeps its length, or the comparer would not find it.
func (e *pebbleEngine) successor(key []byte) []byte {
	next := bytes.Clone(key)
	for i := len(key) - 1; i >= e.opts.Comparer.Split(key); i-- {
		if next[i]++; next[i] != 0 {
			return next
		}
	}
	return e.after(key)
}

func (it pebbleIter) Steps() int {
	stats := it.Stats()
	return stats.ForwardStepCount[pebble.InternalIterCall] + stats.ReverseStepCount[pebble.InternalIterCall]
}

// fitDisk bounds a compaction to about a thirtieth of the disk, because it needs room for a copy of what
// it merges. One from level 0 merges a few memtables with the whole next level. Any other merges one
// table with about ten.
func fitDisk(opts *pebble.Options, diskBytes int64) {
	opts.LBaseMaxBytes = min(opts.LBaseMaxBytes, max(diskBytes/64, 1<<20))
	for i := range opts.TargetFileSizes {
		opts.TargetFileSizes[i] = min(opts.TargetFileSizes[i], max(diskBytes/400, 256<<10))
	}
}

// Package store finds these interfaces by type assertion.
var (
	_ Compactor   = (*pebbleEngine)(nil)
	_ Verifier    = (*pebbleEngine)(nil)
	_ StepCounter = pebbleIter{}
)
