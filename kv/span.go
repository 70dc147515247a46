package kv

import (
	"bytes"

	"github.com/quorate-db/quorate/kv/kvpb"
)

// Span is the range of keys [Start, End). An empty End has no bound.
type Span struct{ Start, End []byte }

// KeySpan returns the range that holds one key.
func KeySpan(key []byte) Span { return Span{Start: key, End: append(bytes.Clone(key), 0)} }

// ShardSpan returns the range of a shard.
func ShardSpan(d *kvpb.ShardDescriptor) Span { return Span{Start: d.Start, End: d.End} }

// Contains reports whether key is in the range.
func (s Span) Contains(key []byte) bool {
	return bytes.Compare(s.Start, key) <= 0 && s.endsAfter(key)
}

// Overlaps reports whether the two ranges have a key in common. An empty range overlaps nothing.
func (s Span) Overlaps(other Span) bool {
	first := s.Start
	if bytes.Compare(other.Start, first) > 0 {
		first = other.Start
	}
	return s.endsAfter(first) && other.endsAfter(first)
}

func (s Span) endsAfter(key []byte) bool { return len(s.End) == 0 || bytes.Compare(key, s.End) < 0 }

// Bounded returns the range with both ends: the least key, and what follows the greatest possible one.
func (s Span) Bounded() Span {
	if len(s.Start) == 0 {
		s.Start = []byte{0}
	}
	if len(s.End) == 0 {
		s.End = append(bytes.Repeat([]byte{0xff}, KeyBytesMax), 0)
	}
	return s
}
