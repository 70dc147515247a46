package etcdapi

import "iter"

// watchIndex finds the watches of a key without looking at most others. It files a watch under what both
// ends of its range begin with, as all keys between them do. The zero value is empty.
type watchIndex struct {
	byPrefix map[string]map[*watch]struct{}
	lengths  map[int]int // how many prefixes have each length
}

func (n *watch) commonPrefix() []byte {
	start, end, i := n.span.Start, n.span.End, 0
	for i < len(start) && i < len(end) && start[i] == end[i] {
		i++
	}
	return start[:i]
}

func (x *watchIndex) add(n *watch) {
	if x.byPrefix == nil {
		x.byPrefix, x.lengths = map[string]map[*watch]struct{}{}, map[int]int{}
	}
	prefix := n.commonPrefix()
	if x.byPrefix[string(prefix)] == nil {
		x.byPrefix[string(prefix)] = map[*watch]struct{}{}
		x.lengths[len(prefix)]++
	}
	x.byPrefix[string(prefix)][n] = struct{}{}
}

// remove removes a watch that was added.
func (x *watchIndex) remove(n *watch) {
	prefix := string(n.commonPrefix())
	if delete(x.byPrefix[prefix], n); len(x.byPrefix[prefix]) > 0 {
		return
	}
	delete(x.byPrefix, prefix)
	if x.lengths[len(prefix)]--; x.lengths[len(prefix)] == 0 {
		delete(x.lengths, len(prefix))
	}
}

// of returns the watches whose range has a key.
func (x *watchIndex) of(key []byte) iter.Seq[*watch] {
	return func(yield func(*watch) bool) {
		for length := range x.lengths {
			if length > len(key) {
				continue
			}
			for n := range x.byPrefix[string(key[:length])] {
				if n.span.Contains(key) && !yield(n) {
					return
				}
			}
		}
	}
}

func (x *watchIndex) all() iter.Seq[*watch] {
	return func(yield func(*watch) bool) {
		for _, watches := range x.byPrefix {
			for n := range watches {
				if !yield(n) {
					return
				}
			}
		}
	}
}
