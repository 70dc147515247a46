package watch

import (
	"slices"
	"time"

	"github.com/quorate-db/quorate/kv"
)

// tailIndex holds waiting tails, and finds those that a change concerns without looking at each. The
// zero value is empty.
type tailIndex struct {
	count    int
	byPrefix map[string][]waitingTail // by what all keys of their ranges begin with
	lengths  map[int]int              // of these prefixes, with their numbers
}

func (x *tailIndex) add(w waitingTail) {
	if x.byPrefix == nil {
		x.byPrefix, x.lengths = map[string][]waitingTail{}, map[int]int{}
	}
	prefix := string(commonPrefix(w.tail.Start, w.tail.End))
	if x.byPrefix[prefix] == nil {
		x.lengths[len(prefix)]++
	}
	x.byPrefix[prefix] = append(x.byPrefix[prefix], w)
	x.count++
}

// take removes the tails for which due returns true. It looks at all of them.
func (x *tailIndex) take(due func(*waitingTail) bool) (out []waitingTail) {
	for prefix := range x.byPrefix {
		out = x.takeFrom(out, prefix, due)
	}
	return out
}

// takeKey removes the tails whose ranges contain a key, and that wait for changes.
func (x *tailIndex) takeKey(key []byte) (out []waitingTail) {
	for n := range x.lengths {
		if n <= len(key) {
			out = x.takeFrom(out, string(key[:n]), func(w *waitingTail) bool {
				return w.since.IsZero() && kv.Span{Start: w.tail.Start, End: w.tail.End}.Contains(key)
			})
		}
	}
	return out
}

// takeOldest removes the tail that has waited for the removal of a key for the longest time. Its
// request then tries to create the key. The other ones wait at least until a time.
func (x *tailIndex) takeOldest(key []byte, until time.Time) []waitingTail {
	var oldest time.Time
	had := x.byPrefix[string(key)]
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
	had := x.byPrefix[prefix]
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
	if x.byPrefix[prefix] = left; len(left) == 0 {
		delete(x.byPrefix, prefix)
		if x.lengths[len(prefix)]--; x.lengths[len(prefix)] == 0 {
			delete(x.lengths, len(prefix))
		}
	}
	return out
}

// commonPrefix returns bytes with which all keys of a range begin.
func commonPrefix(start, end []byte) []byte {
	n := 0
	for n < len(start) && n < len(end) && start[n] == end[n] {
		n++
	}
	if n < len(start) && n+1 == len(end) && start[n]+1 == end[n] {
		n++ // the range ends where the keys with this prefix end
	}
	return start[:n]
}
