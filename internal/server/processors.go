package server

import (
	"os"
	"runtime"
	"sync"
	"time"
)

const (
	// A node that lacks CPU time runs on one processor while it gets less than narrowBelow of a core, and
	// until it gets more than widenAbove.
	narrowBelow = 0.35
	widenAbove  = 0.7
	// shareOver is the least time over which that is measured.
	shareOver = time.Second / 2
)

// processors sets GOMAXPROCS to 1 while a saturated node gets a small part of a core. The runtime itself never
// goes below 2. A second thread then adds no CPU time, but spends the quota on looking for work, and on garbage
// collection ahead of heartbeats and requests.
type processors struct {
	used   func() time.Duration // the CPU time of the process; 0 if that is not known
	narrow func(on bool)

	mu       sync.Mutex
	narrowed bool
	since    time.Time // zero without pressure
	before   time.Duration
}

func newProcessors() *processors {
	chosen := os.Getenv("GOMAXPROCS") != ""
	return &processors{used: cpuTime, narrow: func(on bool) {
		switch {
		case chosen:
		case on:
			runtime.GOMAXPROCS(1)
		default:
			runtime.SetDefaultGOMAXPROCS()
		}
	}}
}

// press is called about once a second while the node lacks CPU time, and then with false.
func (p *processors) press(on bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now, used, want := time.Now(), p.used(), false
	switch passed := now.Sub(p.since); {
	case !on || used == 0:
		now = time.Time{}
	case p.since.IsZero():
	case passed < shareOver:
		return
	default:
		share := float64(used-p.before) / float64(passed)
		want = share < narrowBelow || p.narrowed && share <= widenAbove
	}
	if p.since, p.before = now, used; want != p.narrowed {
		p.narrowed = want
		p.narrow(want)
	}
}

// relieve returns what a process does while its requests wait for CPU time (Options.Pressure).
func relieve(memory int64) func(on bool) {
	c, p := newCollector(memory), newProcessors()
	return func(on bool) {
		c.relax(on)
		p.press(on)
	}
}
