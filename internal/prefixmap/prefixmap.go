// Package prefixmap finds the watchers of a key without looking at most others.
//
// A watcher of a range is filed under a prefix that all keys of the range share. The candidates for
// a key are then under the prefixes of that key. Watchers use few different lengths of prefix, so the
// map counts the lengths in use, and looks up only those. The caller checks each candidate's range.
package prefixmap

import (
	"iter"
	"maps"
)

// Map holds a group of watchers for each prefix. The zero value is empty. The current entry may be
// set or deleted during an iteration.
type Map[V any] struct {
	byPrefix map[string]V
	lengths  map[int]int // how many prefixes have each length
}

// Get returns the group of a prefix, or the zero value.
func (m *Map[V]) Get(prefix string) V { return m.byPrefix[prefix] }

// Set adds or replaces the group of a prefix.
func (m *Map[V]) Set(prefix string, group V) {
	if m.byPrefix == nil {
		m.byPrefix, m.lengths = map[string]V{}, map[int]int{}
	}
	if _, ok := m.byPrefix[prefix]; !ok {
		m.lengths[len(prefix)]++
	}
	m.byPrefix[prefix] = group
}

// Delete removes the group of a prefix, if there is one.
func (m *Map[V]) Delete(prefix string) {
	if _, ok := m.byPrefix[prefix]; !ok {
		return
	}
	delete(m.byPrefix, prefix)
	m.lengths[len(prefix)]--
	if m.lengths[len(prefix)] == 0 {
		delete(m.lengths, len(prefix))
	}
}

// All yields all prefixes with their groups, in no order.
func (m *Map[V]) All() iter.Seq2[string, V] { return maps.All(m.byPrefix) }

// Matching yields the prefixes of key that have a group, with their groups, in no order.
func (m *Map[V]) Matching(key []byte) iter.Seq2[[]byte, V] {
	return func(yield func([]byte, V) bool) {
		for n := range m.lengths {
			if n > len(key) {
				continue
			}
			if group, ok := m.byPrefix[string(key[:n])]; ok && !yield(key[:n], group) {
				return
			}
		}
	}
}

// CommonPrefix returns bytes with which all keys of a range begin.
func CommonPrefix(start, end []byte) string {
	n := 0
	for n < len(start) && n < len(end) && start[n] == end[n] {
		n++
	}
	if n < len(start) && n+1 == len(end) && start[n]+1 == end[n] {
		n++ // the range ends where the keys with this prefix end
	}
	return string(start[:n])
}
