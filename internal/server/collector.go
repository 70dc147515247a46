package server

import (
	"runtime/debug"
	runtimemetrics "runtime/metrics"
	"sync"
)

// collector trades memory for CPU time while a node is short of the latter. Each garbage collection scans the
// stacks of all connections, and with thousands of them that cost is significant.
type collector struct {
	extra uint64 // bytes of garbage that may then accumulate in addition

	mu      sync.Mutex
	relaxed bool
	usual   int    // the GC percent before that
	base    uint64 // the live heap at that time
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
	now := []runtimemetrics.Sample{{Name: "/gc/gogc:percent"}, {Name: "/gc/heap/live:bytes"}, {Name: "/gc/scan/stack:bytes"}}
	runtimemetrics.Read(now)
	percent, live := int(now[0].Value.Uint64()), max(now[1].Value.Uint64(), 4<<20)
	if !c.relaxed {
		c.relaxed, c.usual, c.base = true, percent, live
	}
	// Connections that arrive later use up a part of the extra. Fresh pages would cost a page fault each.
	grown := (max(live, c.base) - c.base) * uint64(100+max(c.usual, 0)) / 100
	extra := c.extra - min(grown, c.extra/2)
	roots := now[2].Value.Uint64() // the percentage applies to them too
	if want := c.usual + int(100*extra/(live+roots)); c.usual >= 0 && want != percent {
		debug.SetGCPercent(want)
	}
}
