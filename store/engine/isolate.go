package engine

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

// Damage that has no other copy stays in its table, and every compaction that includes the table fails.
// Most tables span many shards, so nearly all compactions would. Pebble cannot be told to leave a table
// alone, but it chooses the inputs of a compaction by their bounds. So the engine puts a boundary on either
// side of the damage:
//
//   - An excise of the boundary's key, which no user has, splits all tables there. It copies nothing.
//   - New tables end at a boundary.
//   - Each level gets a table with only the boundary's key, because Pebble extends a compaction of level 0
//     up to the next table of the level below. That key is a range key, which reads do not see.
//
// No key is removed or hidden. Compactions between the boundaries still fail.
const (
	// isolateLayers is the number of layers in level 0 at which damage is enclosed. A repair from
	// another node is mostly done before.
	isolateLayers = 2 * l0Compacted
	// isolateEvery is how often that is repeated while compactions fail: they may have moved the boundaries'
	// tables, and the levels change as the database grows.
	isolateEvery = 5 * time.Second
	// isolatedMax bounds the damaged parts that get boundaries.
	isolatedMax = 32
	// boundaryAttempts bounds the attempts to set one boundary, which are boundaryPause apart.
	boundaryAttempts = 5
	boundaryPause    = 20 * time.Millisecond
	// pebbleLevels is the number of Pebble's levels.
	pebbleLevels = 7
)

// boundaries are the keys at which tables are split.
type boundaries struct {
	keys atomic.Pointer[[][]byte] // ascending; nil if there are none

	mu     sync.Mutex
	suffix string    // makes the keys unique
	set    time.Time // when they were last set
}

// next returns the first boundary above a key, nil if there is none.
func (f *boundaries) next(key []byte) []byte {
	if keys := f.keys.Load(); keys != nil {
		if i := slices.IndexFunc(*keys, func(boundary []byte) bool { return bytes.Compare(boundary, key) > 0 }); i >= 0 {
			return (*keys)[i]
		}
	}
	return nil
}

// around returns the boundaries of damaged parts.
func (f *boundaries) around(damage []Damage) (keys [][]byte) {
	if f.suffix == "" {
		f.suffix = rand.Text()
	}
	for _, d := range damage[:min(len(damage), isolatedMax)] {
		if below := bytes.Clone(bytes.TrimRight(d.Start, "\x00")); len(below) > 0 {
			below[len(below)-1]--
			keys = append(keys, slices.Concat(below, bytes.Repeat([]byte{0xff}, 16), []byte(f.suffix)))
		}
		keys = append(keys, slices.Concat(d.End, []byte(f.suffix)))
	}
	slices.SortFunc(keys, bytes.Compare)
	return slices.CompactFunc(keys, bytes.Equal)
}

// isolate encloses damage that keeps compactions from succeeding, and removes the boundaries when there is
// no damage.
func (e *pebbleEngine) isolate(damage []Damage) error {
	f := &e.boundaries
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(damage) == 0 {
		keys := f.keys.Swap(nil)
		if keys == nil {
			return nil
		}
		return e.db.RangeKeyDelete((*keys)[0], e.after((*keys)[len(*keys)-1]), pebble.NoSync)
	}
	if !e.backlog.failed.Load() || time.Since(f.set) < isolateEvery || e.brake.FlushFails() || e.layers() < isolateLayers {
		return nil
	}
	keys := f.around(damage)
	f.keys.Store(&keys)
	var err error
	for _, key := range keys {
		err = errors.Join(err, e.setBoundary(key))
	}
	f.set = time.Now()
	e.backlog.failed.Store(false)
	return err
}

// setBoundary splits all levels at a key. A compaction that runs across the key keeps the boundary's tables in
// level 0, and the excise itself may start one. It soon fails and pauses, so a later attempt succeeds.
func (e *pebbleEngine) setBoundary(key []byte) error {
	span := pebble.KeyRange{Start: key, End: e.after(key)}
	for attempt := 1; ; attempt++ {
		below, err := e.splitLevels(span)
		if err != nil || below > 0 || attempt == boundaryAttempts {
			return err
		}
		time.Sleep(boundaryPause)
	}
}

// splitLevels returns how many levels below level 0 have received a table for a boundary.
func (e *pebbleEngine) splitLevels(span pebble.KeyRange) (below int, err error) {
	if err := e.db.Excise(context.Background(), span); err != nil {
		return 0, err
	}
	// Each table goes to the lowest level in use that is above the one before.
	for ; below < pebbleLevels; below++ {
		stats, err := e.ingestBoundary(span)
		if err != nil || stats.ApproxIngestedIntoL0Bytes > 0 {
			return below, err
		}
	}
	return below, nil
}

func (e *pebbleEngine) ingestBoundary(span pebble.KeyRange) (stats pebble.IngestOperationStats, err error) {
	in := e.newIngestion()
	if err = in.startTable(); err == nil {
		err = errors.Join(in.w.RangeKeySet(span.Start, span.End, nil, nil), in.finishTable())
	}
	if err == nil {
		stats, err = e.db.IngestWithStats(context.Background(), in.tables.Paths)
		in.done = err == nil
	}
	return stats, errors.Join(err, in.Close())
}
