package server

import (
	"runtime"
	"runtime/debug"
	"testing"
)

func TestCollectorBeginsBeforeTheHeapReachesItsGoal(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(1000)) // so that the runtime does not begin one
	runtime.GC()
	began := make(chan struct{}, 1)
	c := &collector{extra: 96 << 20, relaxed: true, collect: func() { began <- struct{}{} }}
	if c.relax(true); len(began) > 0 {
		t.Fatal("a collection began without garbage")
	}
	garbage := make([]byte, c.extra/2)
	c.relax(true)
	<-began
	runtime.KeepAlive(garbage)
}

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
