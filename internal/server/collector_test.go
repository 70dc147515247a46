package server

import (
	"runtime/debug"
	"testing"
)

func TestCollectorReturnsToItsUsualPace(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(40))
	percent := func() int {
		p := debug.SetGCPercent(40)
		debug.SetGCPercent(p)
		return p
	}
	for _, usual := range []int{40, -1} {
		debug.SetGCPercent(usual)
		c := newCollector(MemoryDefault)
		c.relax(true)
		c.relax(true)
		if got := percent(); usual < 0 && got != usual || usual >= 0 && got <= usual {
			t.Errorf("relaxed from %d to %d", usual, got)
		}
		if c.relax(false); percent() != usual {
			t.Errorf("back at %d, want %d", percent(), usual)
		}
	}
}
