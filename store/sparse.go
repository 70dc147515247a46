package store

import (
	"bytes"
	"slices"
	"sync"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/store/engine"
)

// A deleted key stays in the engine while it is history, and for a while after that. A scan of a
// queue would step over every item that was ever taken. So a replica remembers the ranges in which
// scans found few keys among many deleted ones, and later scans look only at those keys.
const (
	// sparseStepsMin is how many steps a scan must have wasted for its range to be remembered.
	sparseStepsMin = 256
	// sparseRangesMax bounds the ranges of a replica; the least recently used is forgotten.
	sparseRangesMax = 256
	// sparseKeysMax and sparseBytesMax bound the keys of a range. A range with more is shortened.
	sparseKeysMax  = 64
	sparseBytesMax = 4 << 10
)

// sparseRange is a range whose few keys are known. Writes do not maintain it: a scan adds the keys
// that were written since from the change index. It does not change once it is remembered.
type sparseRange struct {
	start, end []byte   // [start, end), with a bound
	keys       [][]byte // ascending; no other key of the range existed
	steps      int      // that scans have wasted in it

	// Of the view that this was found in:
	generation, index uint64
	last, settled     kv.Version
}

// sparseRanges holds the sparse ranges of a replica. They do not overlap.
type sparseRanges struct {
	always bool // remember the range of every scan; for tests

	mu   sync.Mutex
	list []*sparseRange // the most recently used is last
}

// at returns the range that contains a key or ends at it, nil if there is none.
func (c *sparseRanges) at(key []byte) *sparseRange {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, g := range slices.Backward(c.list) {
		if bytes.Compare(g.start, key) <= 0 && bytes.Compare(key, g.end) <= 0 {
			return g
		}
	}
	return nil
}

// put remembers a range in place of those that it overlaps.
func (c *sparseRanges) put(g *sparseRange) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.list = slices.DeleteFunc(c.list, func(o *sparseRange) bool {
		return bytes.Compare(o.start, g.end) < 0 && bytes.Compare(g.start, o.end) < 0
	})
	if len(c.list) == sparseRangesMax {
		c.list = slices.Delete(c.list, 0, 1)
	}
	c.list = append(c.list, g)
}

// shorten sorts the keys, and moves the end at which a scan leaves the range until they fit.
func (g *sparseRange) shorten(reverse bool) {
	slices.SortFunc(g.keys, bytes.Compare)
	g.keys = slices.CompactFunc(g.keys, bytes.Equal)
	size := 0
	for n := range g.keys {
		i := n
		if reverse {
			i = len(g.keys) - 1 - n
		}
		switch size += len(g.keys[i]); {
		case n < sparseKeysMax && size <= sparseBytesMax:
			continue
		case reverse:
			g.start, g.keys = keyAfter(g.keys[i]), slices.Clone(g.keys[i+1:])
		default:
			g.end, g.keys = g.keys[i], slices.Clone(g.keys[:i])
		}
		return
	}
}

func (g *sparseRange) holds(key []byte) bool {
	return bytes.Compare(g.start, key) <= 0 && bytes.Compare(key, g.end) < 0
}

// sparse returns a copy of the sparse range in which the scan begins, with every key that may exist
// in it for this scan. It returns nil if there is none that this view can bring up to date cheaply.
func (s *scan) sparse(whole kv.Span) (_ *sparseRange, err error) {
	origin := whole.Start
	if s.req.Reverse {
		origin = whole.End
	}
	known := s.sparseRanges.at(origin)
	if known == nil || known.generation != s.desc.Generation || known.index > s.applied.Index ||
		known.last > s.at || known.settled+1 < s.floors.horizon {
		return nil, nil
	}
	g := *known
	g.keys = slices.Clone(g.keys)
	if known.index == s.applied.Index {
		return &g, nil
	}
	m, err := openDue(sameView{s.it}, s.indexSources(tableChanges), tableChanges, uint64(known.settled)+1, uint64(versionMax))
	if err != nil {
		return nil, err
	}
	defer func() { err = closeWith(m, err) }()
	for ok, read := m.First(), 0; ok; ok, read = m.Next(), read+1 {
		if read+m.skipped > g.steps+sparseStepsMin { // scanning is less work
			return nil, nil
		}
		_, key, parsed := parseIndexKey(m.Key())
		if !parsed {
			return nil, errChecksum
		}
		if !g.holds(key) {
			continue
		}
		content, err := m.content()
		if err != nil {
			return nil, err
		}
		if change, err := decodeChange(content); err != nil {
			return nil, err
		} else if !change.deleted {
			g.keys = append(g.keys, bytes.Clone(key))
		}
		if len(g.keys) > 4*sparseKeysMax {
			g.shorten(s.req.Reverse)
		}
	}
	g.shorten(s.req.Reverse)
	return &g, m.Error()
}

// spansAround returns the ascending spans that may hold the keys of whole: those outside of the range,
// and one for each of its keys. They may reach beyond whole. g may be nil.
func (g *sparseRange) spansAround(whole kv.Span) []kv.Span {
	if g == nil {
		return []kv.Span{whole}
	}
	spans := []kv.Span{{Start: whole.Start, End: g.start}}
	for _, key := range g.keys {
		spans = append(spans, kv.Span{Start: key, End: keyAfter(key)})
	}
	return append(spans, kv.Span{Start: g.end, End: whole.End})
}

// remember records the part of whole that a finished scan has read, if that was mostly deleted keys.
// used is what sparse returned, and steps is how many the iterator made.
func (s *scan) remember(whole kv.Span, used *sparseRange, steps int) {
	wasted := max(steps-2*len(s.resp.Items), 0)
	if used == nil && wasted < sparseStepsMin && !s.sparseRanges.always || s.at < s.applied.LastVersion || len(s.req.Delimiter) > 0 {
		return
	}
	if resume := s.resp.Resume; resume != nil && s.req.Reverse {
		whole.Start = resume
	} else if resume != nil {
		whole.End = resume
	}
	g := &sparseRange{
		start: bytes.Clone(whole.Start), end: bytes.Clone(whole.End), steps: wasted,
		generation: s.desc.Generation, index: s.applied.Index, last: s.applied.LastVersion, settled: s.settled(),
	}
	for _, item := range s.resp.Items {
		if len(g.keys) <= sparseKeysMax { // one more than fits shows where the range must end
			g.keys = append(g.keys, bytes.Clone(item.Key))
		}
	}
	g.shorten(s.req.Reverse)
	if used != nil && bytes.Compare(used.start, g.end) <= 0 && bytes.Compare(g.start, used.end) <= 0 {
		g.keys = append(g.keys, slices.DeleteFunc(used.keys, g.holds)...)
		g.start = slices.MinFunc([][]byte{g.start, used.start}, bytes.Compare)
		g.end = slices.MaxFunc([][]byte{g.end, used.end}, bytes.Compare)
		g.steps += used.steps
		g.shorten(s.req.Reverse)
	}
	if bytes.Compare(g.start, g.end) < 0 {
		s.sparseRanges.put(g)
	}
}

// stepsOf returns how many entries an iterator has passed.
func stepsOf(it engine.Iterator) int {
	if counter, ok := it.(engine.StepCounter); ok {
		return counter.Steps()
	}
	return 0
}
