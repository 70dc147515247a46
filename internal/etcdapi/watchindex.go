package etcdapi

import (
	"iter"

	"github.com/quorate-db/quorate/internal/prefixmap"
)

// watchIndex finds the watches of a key without looking at most others. The zero value is empty.
type watchIndex struct {
	byPrefix prefixmap.Map[map[*watch]struct{}]
}

func (x *watchIndex) add(n *watch) {
	prefix := prefixmap.CommonPrefix(n.span.Start, n.span.End)
	watches := x.byPrefix.Get(prefix)
	if watches == nil {
		watches = map[*watch]struct{}{}
		x.byPrefix.Set(prefix, watches)
	}
	watches[n] = struct{}{}
}

func (x *watchIndex) remove(n *watch) {
	prefix := prefixmap.CommonPrefix(n.span.Start, n.span.End)
	watches := x.byPrefix.Get(prefix)
	delete(watches, n)
	if len(watches) == 0 {
		x.byPrefix.Delete(prefix)
	}
}

// of returns the watches whose range has a key.
func (x *watchIndex) of(key []byte) iter.Seq[*watch] {
	return func(yield func(*watch) bool) {
		for _, watches := range x.byPrefix.Matching(key) {
			for n := range watches {
				if n.span.Contains(key) && !yield(n) {
					return
				}
			}
		}
	}
}

func (x *watchIndex) all() iter.Seq[*watch] {
	return func(yield func(*watch) bool) {
		for _, watches := range x.byPrefix.All() {
			for n := range watches {
				if !yield(n) {
					return
				}
			}
		}
	}
}
