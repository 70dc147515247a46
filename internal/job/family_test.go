package job

import (
	"slices"
	"testing"
)

// TestFamilyRemembersOrphans follows a job on a system that gives orphans to process 1.
func TestFamilyRemembersOrphans(t *testing.T) {
	p := func(pid, parent int, started int64) process { return process{identity{pid, started}, parent} }
	older := p(11, 10, 1)
	f := &family{before: map[identity]bool{older.identity: true}}
	for i, step := range []struct {
		table []process
		want  []int
	}{
		{[]process{p(5, 20, 3), p(20, 10, 2), p(30, 1, 2), older, p(12, 11, 3)}, []int{20, 5}},
		{[]process{p(5, 1, 3), p(6, 5, 4), p(30, 1, 2)}, []int{5, 6}}, // 20 has ended
		{[]process{p(5, 1, 9), p(6, 1, 4)}, []int{6}},                 // another process has the id 5
	} {
		if got := f.find(10, step.table); !slices.Equal(got, step.want) {
			t.Errorf("step %d: %v, want %v", i, got, step.want)
		}
	}
}
