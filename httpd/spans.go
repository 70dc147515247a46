package httpd

import (
	"bytes"
	"slices"

	"github.com/quorate-db/quorate/kv"
)

// spans takes any number of keys and prefixes, or a start and an end. The ranges do not overlap.
func (q *query) spans() ([]kv.Span, error) {
	w, err := q.rangeFields()
	if err != nil {
		return nil, err
	}
	encoded, _ := q.encoded() // rangeFields refused a bad one
	var all []kv.Span
	for text, more := q.takeNext("key"); more; text, more = q.takeNext("key") {
		key, err := keyBytes(text, encoded)
		if err != nil {
			return nil, err
		}
		if len(key) == 0 || w.hasStart || w.hasEnd {
			return nil, invalid("key: must not be empty, and does not go with start or end")
		}
		all = append(all, kv.KeySpan(key))
	}
	if len(all) == 0 || w.hasPrefix {
		first := kv.Span{}
		if first.Start, first.End, err = w.bounds(); err != nil {
			return nil, err
		}
		if len(first.End) > 0 && bytes.Compare(first.Start, first.End) >= 0 {
			return nil, invalid("end: must be above start")
		}
		all = append(all, first)
	}
	for text, more := q.takeNext("prefix"); more; text, more = q.takeNext("prefix") {
		prefix, err := keyBytes(text, encoded)
		if err != nil {
			return nil, err
		}
		all = append(all, kv.Span{Start: prefix, End: kv.PrefixEnd(prefix)})
	}
	return outermost(all), nil
}

// outermost leaves out the ranges that others contain. Each is that of a key or a prefix, so two of them have
// nothing in common otherwise.
func outermost(all []kv.Span) []kv.Span {
	contains := func(a, b kv.Span) bool {
		return bytes.Compare(a.Start, b.Start) <= 0 && (len(a.End) == 0 || len(b.End) > 0 && bytes.Compare(b.End, a.End) <= 0)
	}
	slices.SortFunc(all, func(a, b kv.Span) int { return bytes.Compare(a.Start, b.Start) })
	out := all[:1]
	for _, s := range all[1:] {
		switch last := &out[len(out)-1]; {
		case contains(*last, s):
		case contains(s, *last):
			*last = s
		default:
			out = append(out, s)
		}
	}
	return out
}
