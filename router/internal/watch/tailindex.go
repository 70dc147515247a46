package watch

import (
	"slices"
	"time"

	"github.com/quorate-db/quorate/internal/prefixmap"
	"github.com/quorate-db/quorate/kv"
)

// tailIndex holds waiting tails, and finds those that a change concerns without looking at each. The
// zero value is empty.
type tailIndex struct {
	count    int
	byPrefix prefixmap.Map[[]waitingTail]
}

func (x *tailIndex) add(w waitingTail) {
	prefix := prefixmap.CommonPrefix(w.tail.Start, w.tail.End)
	x.byPrefix.Set(prefix, append(x.byPrefix.Get(prefix), w))
	x.count++
}

// take removes the tails for which due returns true. It looks at all of them.
func (x *tailIndex) take(due func(*waitingTail) bool) (out []waitingTail) {
	for prefix := range x.byPrefix.All() {
		out = x.takeFrom(out, prefix, due)
	}
	return out
}

// takeKey removes the tails whose ranges contain a key, and that wait for changes.
func (x *tailIndex) takeKey(key []byte) (out []waitingTail) {
	for prefix := range x.byPrefix.Matching(key) {
		out = x.takeFrom(out, string(prefix), func(w *waitingTail) bool {
			return w.since.IsZero() && kv.Span{Start: w.tail.Start, End: w.tail.End}.Contains(key)
		})
	}
	return out
}

// takeOldest removes the tail that has waited for the removal of a key for the longest time. Its
// request then tries to create the key. The other ones wait at least until a time.
func (x *tailIndex) takeOldest(key []byte, until time.Time) []waitingTail {
	var oldest time.Time
	had := x.byPrefix.Get(string(key))
	for i := range had {
		w := &had[i]
		if w.since.IsZero() {
			continue
		}
		if oldest.IsZero() || w.since.Before(oldest) {
			oldest = w.since
		}
		if w.until.Before(until) {
			w.until = until
		}
	}
	found := oldest.IsZero()
	return x.takeFrom(nil, string(key), func(w *waitingTail) bool {
		if found || !w.since.Equal(oldest) {
			return false
		}
		found = true
		return true
	})
}

// takeFrom moves tails with a prefix to out.
func (x *tailIndex) takeFrom(out []waitingTail, prefix string, due func(*waitingTail) bool) []waitingTail {
	had := x.byPrefix.Get(prefix)
	if had == nil {
		return out
	}
	before := len(out)
	left := slices.DeleteFunc(had, func(w waitingTail) bool {
		if due(&w) {
			out = append(out, w)
			return true
		}
		return false
	})
	x.count -= len(out) - before
	if len(left) == 0 {
		x.byPrefix.Delete(prefix)
	} else {
		x.byPrefix.Set(prefix, left)
	}
	return out
}
