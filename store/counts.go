package store

import (
	"bytes"
	"cmp"
	"slices"
	"sort"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

const (
	// blockKeys is how many keys, deleted ones too, a block has when it is counted. In a large keyspace
	// it has more, up to blockKeysMost, so that blocksUsual of them cover all keys. A block that outgrows
	// blockGrowth times its size is counted again.
	blockKeys     = 64
	blockKeysMost = 4096
	blocksUsual   = 1 << 16
	blockGrowth   = 4
	// changeCostBytes is how many bytes of records take as long to walk as an entry of the change index.
	changeCostBytes = 128
)

// keyCounts is what a replica of a keyspace remembers of the ranges that it has counted. etcd's clients get
// the number of all remaining keys with each page of a list, so walking them would take quadratic time.
// It is immutable, and nil knows nothing.
type keyCounts struct {
	generation uint64
	at         kv.Version
	blocks     []block // ascending and disjoint
	pruned     int     // how many were left when the empty ones were last removed
}

// block is a range, and how many keys it has.
type block struct {
	kv.Span
	keys int64
}

// blockSize returns how many keys a new block has.
func (v view) blockSize() int64 {
	return min(max(v.counters.keys/blocksUsual, blockKeys), blockKeysMost)
}

// from returns the index of the first block that ends after a key.
func (c *keyCounts) from(key []byte) int {
	return sort.Search(len(c.blocks), func(i int) bool { return bytes.Compare(key, c.blocks[i].End) < 0 })
}

// within returns the blocks that lie wholly in a range.
func (c *keyCounts) within(s kv.Span) []block {
	if c == nil {
		return nil
	}
	rest := c.blocks[c.from(s.Start):]
	if len(rest) > 0 && bytes.Compare(rest[0].Start, s.Start) < 0 {
		rest = rest[1:]
	}
	return rest[:sort.Search(len(rest), func(i int) bool { return bytes.Compare(rest[i].End, s.End) > 0 })]
}

// with returns the counts with more blocks, which replace those that they overlap.
func (c *keyCounts) with(fresh []block) *keyCounts {
	added, prune := &keyCounts{c.generation, c.at, fresh, c.pruned}, len(c.blocks) > 2*c.pruned
	blocks := slices.DeleteFunc(slices.Clone(c.blocks), func(b block) bool {
		i := added.from(b.Start)
		return i < len(fresh) && fresh[i].Overlaps(b.Span) || prune && b.keys == 0
	})
	if added.blocks = append(blocks, fresh...); prune || len(c.blocks) == 0 {
		added.pruned = len(added.blocks)
	}
	slices.SortFunc(added.blocks, func(a, b block) int { return bytes.Compare(a.Start, b.Start) })
	return added
}

// countsAt returns counts as of another version, by the keys that were created and deleted in between. They
// have no blocks if those changes were collected, or are more work than counting again.
func (v view) countsAt(c *keyCounts, at kv.Version) (_ *keyCounts, err error) {
	none := &keyCounts{generation: v.desc.Generation, at: at}
	switch {
	case c == nil || c.generation != none.generation || min(at, c.at) < v.floors.collected:
		return none, nil
	case c.at == at:
		return c, nil
	}
	m, err := openDue(sameView{v.it}, v.indexSources(tableChanges), tableChanges, uint64(min(at, c.at))+1, uint64(max(at, c.at))+1)
	if err != nil {
		return nil, err
	}
	defer func() { err = closeWith(m, err) }()
	moved, copied, left := &keyCounts{c.generation, at, c.blocks, c.pruned}, false, v.blockSize()*int64(len(c.blocks))
	left *= 1 + v.ks.liveBytes/max(v.counters.keys, 1)/changeCostBytes
	for ok := m.First(); ok; ok = m.Next() {
		if left--; left < 0 {
			return none, nil
		}
		content, err := m.content()
		if err != nil {
			return nil, err
		}
		change, err := decodeChange(content)
		_, key, parsed := parseIndexKey(m.Key())
		if err != nil || !parsed {
			return nil, cmp.Or(err, errChecksum)
		}
		if !change.deleted && change.prevVersion != 0 {
			continue
		}
		if i := c.from(key); i < len(c.blocks) && c.blocks[i].Contains(key) {
			if !copied {
				moved.blocks, copied = slices.Clone(c.blocks), true
			}
			if change.deleted == (at > c.at) {
				moved.blocks[i].keys--
			} else {
				moved.blocks[i].keys++
			}
		}
	}
	if copied {
		moved.blocks = slices.DeleteFunc(moved.blocks, func(b block) bool { return b.keys > blockGrowth*v.blockSize() })
	}
	return moved, m.Error()
}

// count sets resp.Count, after the rest of a read was answered. known must not be newer than the view.
func (r *Replica) count(v view, known *keyCounts, req *kvpb.ReadRequest, resp *kvpb.ReadResponse) (err error) {
	at := min(kv.Version(cmp.Or(resp.At, req.At, uint64(versionMax))), v.applied.LastVersion)
	keys, whole := bounded(kv.Span{Start: req.Count.Start, End: req.Count.End}), bounded(kv.ShardSpan(v.desc))
	if s := req.Scan; s != nil && len(resp.Resume)+len(s.Delimiter) == 0 && bytes.Equal(s.Start, req.Count.Start) && bytes.Equal(s.End, req.Count.End) {
		resp.Count = int64(len(resp.Items))
		return nil
	}
	if at == v.applied.LastVersion && bytes.Compare(keys.Start, whole.Start) <= 0 && bytes.Compare(keys.End, whole.End) >= 0 {
		resp.Count = v.counters.keys
		return nil
	}
	counts := known
	if len(known.within(keys)) > 0 {
		if counts, err = v.countsAt(known, at); err != nil {
			return err
		}
	}
	w := countingWalk{view: v, at: at}
	if err := w.around(counts.within(keys), keys); err != nil {
		return err
	}
	switch resp.Count = w.keys; {
	case !v.isKeyspace(): // elsewhere, transactions write below the last version
	case len(w.fresh) > 0:
		if counts, err = v.countsAt(counts, at); err == nil {
			r.counted.Store(counts.with(w.fresh))
		}
	case counts != known && (at > known.at || len(counts.blocks) == 0):
		r.counted.CompareAndSwap(known, counts)
	}
	return err
}

// countingWalk counts the keys that exist at a version, and divides long ranges into blocks.
type countingWalk struct {
	view
	at    kv.Version
	keys  int64
	fresh []block
}

// around counts a range, and walks only the parts that are in none of its blocks.
func (w *countingWalk) around(blocks []block, keys kv.Span) error {
	for _, b := range blocks {
		if err := w.walk(kv.Span{Start: keys.Start, End: b.Start}); err != nil {
			return err
		}
		w.keys, keys.Start = w.keys+b.keys, b.End
	}
	return w.walk(keys)
}

func (w *countingWalk) walk(keys kv.Span) error {
	if bytes.Compare(keys.Start, keys.End) >= 0 {
		return nil
	}
	b, seen, size := block{Span: keys}, int64(0), w.blockSize()
	var prefix []byte
	for _, p := range w.piecesIn(keys.Start, keys.End) {
		w.it.SetBounds(p.dataSpan(keys.Start, keys.End))
		for ok := w.it.First(); ok; {
			prefix = append(prefix[:0], w.it.Key()[:len(w.it.Key())-versionBytes]...)
			if versionOf(w.it.Key()) > w.at {
				ok = w.it.SeekGE(appendVersion(prefix, w.at))
				continue
			}
			if seen++; seen%size == 0 {
				key, _, parsed := parseDataKey(nil, w.it.Key())
				if !parsed {
					return errChecksum
				}
				b.Start, b.End = bytes.Clone(b.Start), key
				w.fresh, b = append(w.fresh, b), block{Span: kv.Span{Start: key, End: keys.End}}
			}
			value, err := w.it.Value()
			if err != nil {
				return err
			}
			if len(value) > checksumBytes+1 { // only a tombstone is that short, and checking values would take most of the time
				b.keys, w.keys = b.keys+1, w.keys+1
			}
			ok = skipKey(w.it, prefix)
		}
		if err := w.it.Error(); err != nil {
			return err
		}
	}
	if seen >= size {
		b.End = bytes.Clone(b.End)
		w.fresh = append(w.fresh, b)
	}
	return nil
}
