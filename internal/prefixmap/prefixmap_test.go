package prefixmap

import (
	"slices"
	"testing"
)

func TestMatching(t *testing.T) {
	var m Map[string]
	for _, r := range [][2]string{{"a", ""}, {"a/", "a0"}, {"a/1", "a/5"}, {"b/", "b0"}, {"a/2", "a/2\x00"}} {
		prefix := CommonPrefix([]byte(r[0]), []byte(r[1]))
		m.Set(prefix, prefix)
	}
	check := func(key string, want ...string) {
		t.Helper()
		var got []string
		for _, group := range m.Matching([]byte(key)) {
			got = append(got, group)
		}
		slices.Sort(got)
		if !slices.Equal(got, want) {
			t.Errorf("%q matches %q, want %q", key, got, want)
		}
	}
	check("a/2", "", "a/", "a/2")
	check("a", "")
	m.Delete("a/")
	m.Delete("a/")
	check("a/2", "", "a/2")
	check("b/1", "", "b/")
	m.Delete("b/")
	if len(m.lengths) != 2 {
		t.Errorf("lengths in use: %v, want 0 and 3", m.lengths)
	}
}
