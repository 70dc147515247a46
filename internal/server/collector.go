package server

import (
	"runtime/debug"
	runtimemetrics "runtime/metrics"
	"sync"
)

// collector trades memory for CPU time while a node is short of the latter. Each garbage collection scans the
// stacks of all connections, and with thousands of them that takes a third of a small machine.
type collector struct {
	extra uint64 // bytes of garbage that may then accumulate in addition

	mu      sync.Mutex
	relaxed bool
	usual   int // the GC percent before that
}

// newCollector returns a collector whose garbage fits the bound that sizing.md gives for a Config.Memory.
func newCollector(memory int64) *collector {
	return &collector{extra: uint64(min(memory/2+24<<20, 96<<20))}
}

// relax makes collections rarer, or returns to the usual pace. Call it again as the heap changes. A limit
// on the runtime's memory still holds.
func (c *collector) relax(on bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !on {
		if c.relaxed {
			debug.SetGCPercent(c.usual)
		}
		c.relaxed = false
		return
	}
	now := []runtimemetrics.Sample{{Name: "/gc/gogc:percent"}, {Name: "/gc/heap/live:bytes"}}
	runtimemetrics.Read(now)
	percent, live := int(now[0].Value.Uint64()), max(now[1].Value.Uint64(), 4<<20)
	if !c.relaxed {
		c.relaxed, c.usual = true, percent
	}
	if want := c.usual + int(100*c.extra/live); c.usual >= 0 && want != percent {
		debug.SetGCPercent(want)
	}
}
