package raftlog

import "slices"

// place is where an entry is in the segments.
type place struct {
	segment      uint64
	offset, size uint32
}

// index is what the segments say about a replica's log. It overrides Pebble. The entries with a
// place are the end of the run, and Pebble has those before them.
type index struct {
	run    run
	places []place
	// stale is set while Pebble may hold entries that have left the run.
	stale bool
}

// base returns the index of the first entry that has a place.
func (x *index) base() uint64 { return x.run.last + 1 - uint64(len(x.places)) }

// find returns the place of an entry.
func (x *index) find(entry uint64) (place, bool) {
	if x == nil || entry < x.base() || entry > x.run.last {
		return place{}, false
	}
	return x.places[entry-x.base()], true
}

// apply takes an opRun whose entries begin at a place.
func (x *index) apply(o *operation, at place) {
	// The places that stay are those from the new first entry up to the added ones.
	base, added := x.base(), o.run.last+1-uint64(len(o.sizes))
	from, to := max(base, o.run.first), min(x.run.last+1, added)
	switch {
	case from >= to || to < added:
		x.places = nil
	case from > base:
		x.places = slices.Clone(x.places[from-base : to-base]) // frees the rest
	default:
		x.places = x.places[:to-base]
	}
	for _, size := range o.sizes {
		at.size = size
		x.places = append(x.places, at)
		at.offset += size
	}
	x.run, x.stale = o.run, x.stale || len(o.sizes) == 0
}

// before returns how many of the places are in segments below a number.
func (x *index) before(segment uint64) int {
	n := 0
	for n < len(x.places) && x.places[n].segment < segment {
		n++
	}
	return n
}

// within returns the part of the run that can be read, given the run that Pebble holds. That is all
// of it, unless the newest segment was cut short after Pebble had learned of its deletions.
func (x *index) within(tabled run) run {
	r := x.run
	switch base := x.base(); {
	case len(x.places) == 0:
		r = run{first: max(r.first, tabled.first), last: min(r.last, tabled.last)}
	case tabled.holds(base - 1):
		r.first = max(r.first, tabled.first)
	default:
		r.first = base
	}
	if r.first > r.last {
		return run{}
	}
	return r
}
