package store

import (
	"bytes"
	"encoding/binary"
	"slices"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// layout describes where on this node a replica's tables are.
//
// A space may contain data of others: the other half of a split, and index entries of a dropped
// half. Data therefore belongs to the replica only if its key is in a piece of the space in
// which it was found. A key of a space is in a piece of at most one replica of the node, and
// once it is in none, it never is again: pieces are only cut, passed on and joined, and a
// restore uses a new space (S8).
type layout struct {
	pieces []piece // adjacent and ascending; together they are the shard's range
	// homes hold request ids. The first is written, the others are only read, and may
	// be other replicas' too. Where several hold the same, the first counts.
	homes []home
	// lower and upper bound the data tables of all pieces.
	lower, upper []byte
}

// piece is a part of a range, and the space that holds its records and indexes.
type piece struct {
	start, end []byte // [start, end); an empty end has no bound
	space      uint64
}

// home is a space with request ids.
type home struct {
	space uint64
	// from is the first valid entry. Entries below it are swept; a home that is only read may
	// still contain them.
	from   requestAt
	count  int64 // ids at or above from
	lastMs int64 // the latest time of issue in it
}

// placeAt puts the whole range of a descriptor into one space.
func placeAt(d *kvpb.ShardDescriptor, space, homeSpace uint64) layout {
	p := layout{pieces: []piece{{start: d.Start, end: d.End, space: space}}, homes: []home{{space: homeSpace}}}
	p.bound()
	return p
}

// bound computes lower and upper.
func (p *layout) bound() {
	least, most := p.pieces[0].space, p.pieces[0].space
	for _, c := range p.pieces[1:] {
		least, most = min(least, c.space), max(most, c.space)
	}
	p.lower, p.upper = tablePrefix(nil, least, tableData), tablePrefix(nil, most, tableData+1)
}

// covers reports whether the pieces make up a range exactly.
func (p *layout) covers(start, end []byte) bool {
	if len(p.pieces) == 0 || len(p.homes) == 0 {
		return false
	}
	at := start
	for i, c := range p.pieces {
		last := i == len(p.pieces)-1
		if !bytes.Equal(c.start, at) || !last && (len(c.end) == 0 || bytes.Compare(c.start, c.end) >= 0) {
			return false
		}
		at = c.end
	}
	return bytes.Equal(at, end)
}

// holds reports whether the piece has a key.
func (c *piece) holds(key []byte) bool {
	return kv.Span{Start: c.start, End: c.end}.Contains(key)
}

// clip returns the part of [start, end) that is in the piece.
func (c *piece) clip(start, end []byte) (from, to []byte) {
	if bytes.Compare(start, c.start) < 0 {
		start = c.start
	}
	if len(c.end) > 0 && (len(end) == 0 || bytes.Compare(end, c.end) > 0) {
		end = c.end
	}
	return start, end
}

// dataBounds returns the bounds of the piece's records.
func (c *piece) dataBounds() (lower, upper []byte) { return c.dataSpan(c.start, c.end) }

// dataSpan returns the bounds of those records in [start, end) that are in the piece.
func (c *piece) dataSpan(start, end []byte) (lower, upper []byte) {
	start, end = c.clip(start, end)
	lower = escapeOpen(tablePrefix(nil, c.space, tableData), start)
	if len(end) == 0 {
		return lower, tablePrefix(nil, c.space, tableData+1)
	}
	return lower, escapeOpen(tablePrefix(nil, c.space, tableData), end)
}

// spaceOf returns the space of a key that the replica owns.
func (p *layout) spaceOf(key []byte) uint64 {
	last := len(p.pieces) - 1
	for i := range last {
		if bytes.Compare(key, p.pieces[i].end) < 0 {
			return p.pieces[i].space
		}
	}
	return p.pieces[last].space
}

// piecesIn returns the pieces that overlap [start, end), ascending.
func (p *layout) piecesIn(start, end []byte) []piece {
	from, to := 0, len(p.pieces)
	for from < to && len(p.pieces[from].end) > 0 && bytes.Compare(p.pieces[from].end, start) <= 0 {
		from++
	}
	for to > from && len(end) > 0 && bytes.Compare(p.pieces[to-1].start, end) >= 0 {
		to--
	}
	return p.pieces[from:to]
}

// beforeKey returns how many bytes a key of an index table has between the table and the user key.
func beforeKey(table byte) int {
	switch table {
	case tableLocks:
		return 0
	case tableDecisions:
		return len(requestAt{})
	case tableDeadlines:
		return 16
	default:
		return 8
	}
}

// indexSources returns the spaces of an index table, restricted to the replica's entries.
func (p *layout) indexSources(table byte) []source {
	var out []source
	before := beforeKey(table)
	for i := range p.pieces {
		space := p.pieces[i].space
		if slices.ContainsFunc(out, func(s source) bool { return s.space == space }) {
			continue
		}
		out = append(out, source{space: space, keep: func(suffix []byte) bool {
			return len(suffix) < before || p.holds(space, suffix[before:])
		}})
	}
	return out
}

// holds reports whether a key of a space is the replica's.
func (p *layout) holds(space uint64, key []byte) bool {
	for i := range p.pieces {
		if c := &p.pieces[i]; c.space == space && c.holds(key) {
			return true
		}
	}
	return false
}

// homeSources returns the homes, restricted to the valid part of a table of request ids.
func (p *layout) homeSources(table byte) []source {
	out := make([]source, len(p.homes))
	for i := range p.homes {
		from := p.homes[i].from
		out[i] = source{space: p.homes[i].space, keep: func(suffix []byte) bool {
			if table == tableRequests {
				at, ok := atOfRequest(suffix)
				return !ok || bytes.Compare(at[:], from[:]) >= 0
			}
			return bytes.Compare(suffix, from[:]) >= 0
		}}
	}
	return out
}

// requests is how many request ids are remembered.
func (p *layout) requests() (n int64) {
	for i := range p.homes {
		n += p.homes[i].count
	}
	return n
}

func appendBlob(dst, b []byte) []byte {
	return append(binary.AppendUvarint(dst, uint64(len(b))), b...)
}

// appendLayout appends what fieldReader.layout reads.
func appendLayout(dst []byte, p *layout) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(p.pieces)))
	for i := range p.pieces {
		dst = binary.AppendUvarint(dst, p.pieces[i].space)
		dst = appendBlob(appendBlob(dst, p.pieces[i].start), p.pieces[i].end)
	}
	dst = binary.AppendUvarint(dst, uint64(len(p.homes)))
	for i := range p.homes {
		h := &p.homes[i]
		dst = append(binary.AppendUvarint(dst, h.space), h.from[:]...)
		dst = binary.AppendUvarint(dst, uint64(h.count))
		dst = binary.AppendUvarint(dst, uint64(h.lastMs))
	}
	return dst
}

// splitAt returns the pieces below a key and those from it on.
func (p *layout) splitAt(key []byte) (left, right []piece) {
	for _, c := range p.pieces {
		if bytes.Compare(c.start, key) < 0 {
			l := c
			if len(c.end) == 0 || bytes.Compare(c.end, key) > 0 {
				l.end = bytes.Clone(key)
			}
			left = append(left, l)
		}
		if len(c.end) == 0 || bytes.Compare(c.end, key) > 0 {
			r := c
			if bytes.Compare(c.start, key) < 0 {
				r.start = bytes.Clone(key)
			}
			right = append(right, r)
		}
	}
	return left, right
}

// join appends the right neighbour's layout. Its homes come after ours, so where both contain
// the same ids, ours count. A home of both is valid as far as it is for either.
func (p *layout) join(right layout) {
	pieces := slices.Clone(p.pieces)
	for _, c := range right.pieces {
		if last := &pieces[len(pieces)-1]; last.space == c.space {
			last.end = c.end
			continue
		}
		pieces = append(pieces, c)
	}
	p.pieces = pieces
	p.bound()
	homes := slices.Clone(p.homes)
	for _, h := range right.homes {
		i := slices.IndexFunc(homes, func(o home) bool { return o.space == h.space })
		if i < 0 {
			homes = append(homes, h)
		} else if bytes.Compare(h.from[:], homes[i].from[:]) < 0 {
			homes[i] = h
		}
	}
	p.homes = homes
}
