package kv

import "testing"

func TestSpanContains(t *testing.T) {
	for _, c := range []struct {
		start, end, key string
		want            bool
	}{
		{"b", "d", "a", false},
		{"b", "d", "b", true},
		{"b", "d", "c\xff", true},
		{"b", "d", "d", false},
		{"b", "", "\xff", true},
		{"b", "", "a", false},
		{"", "", "\x00", true},
		{"b", "b", "b", false},
		{"d", "b", "c", false},
	} {
		if got := (Span{[]byte(c.start), []byte(c.end)}).Contains([]byte(c.key)); got != c.want {
			t.Errorf("[%q, %q) contains %q: %t, want %t", c.start, c.end, c.key, got, c.want)
		}
	}
}

// Two ranges overlap exactly if a key is in both. The cases include open, empty and inverted ranges.
func TestSpanOverlaps(t *testing.T) {
	keys := []string{"", "a", "a\x00", "b", "c"}
	var spans []Span
	for _, start := range keys {
		for _, end := range keys {
			spans = append(spans, Span{[]byte(start), []byte(end)})
		}
	}
	for _, a := range spans {
		for _, b := range spans {
			want := false
			for _, key := range keys {
				want = want || a.Contains([]byte(key)) && b.Contains([]byte(key))
			}
			if got := a.Overlaps(b); got != want {
				t.Errorf("%q overlaps %q: %t, want %t", a, b, got, want)
			}
		}
	}
}
