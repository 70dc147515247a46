package spread

import (
	"bytes"
	"sort"
	"time"

	"github.com/quorate-db/quorate/kv"
)

// Goal is the layout that the planner works towards, and what it needs to time the next one. Only the meta
// leader's memory holds it; the next leader measures and plans again. The zero value has no layout.
type Goal struct {
	Ranges  []Range // that have to change, in the order of their keys; never modified
	Summary string  // for the log of events

	Made     time.Time // when the last layout was chosen
	Progress time.Time // when a step towards it was last under way
	Left     int       // steps, at the last look
	Streak   int       // layouts that have followed each other closely
	Nodes    int       // that could take work at the last look

	BusySince time.Time // zero while no node is busy
	NotBefore time.Time // of the next search
}

// Range is keys that are to be one shard, or several in the same place.
type Range struct {
	kv.Span
	Nodes []uint64 // the first leads
	Why   string
}

// Active reports whether there is a layout to work towards.
func (g *Goal) Active() bool { return len(g.Ranges) > 0 }

// Within returns the ranges that overlap a span.
func (g *Goal) Within(s kv.Span) []Range {
	below := func(key, end []byte) bool { return len(end) == 0 || bytes.Compare(key, end) < 0 }
	from := sort.Search(len(g.Ranges), func(i int) bool { return below(s.Start, g.Ranges[i].End) })
	to := sort.Search(len(g.Ranges), func(i int) bool { return !below(g.Ranges[i].Start, s.End) })
	return g.Ranges[from:to]
}
