package server

import (
	"runtime"
	"runtime/debug"
	runtimemetrics "runtime/metrics"
	"sync"
)

// collector trades memory for CPU time while a node is short of the latter. Each garbage collection scans the
// stacks of all connections, and with thousands of them that takes a third of a small machine.
//
// The runtime begins a collection just before the heap reaches its goal, and then has every goroutine help. That
// stops a small machine for half a second. So the collector sets a high goal, and begins long before it.
type collector struct {
	extra   uint64 // bytes by which the goal is raised
	collect func()

	mu         sync.Mutex
	relaxed    bool
	usual      int // the GC percent before that
	collecting bool
}

// collectAfter is the part of collector.extra after which a collection begins.
const collectAfter = 4

// newCollector returns a collector whose garbage fits the bound that sizing.md gives for a Config.Memory.
func newCollector(memory int64) *collector {
	return &collector{extra: uint64(min(memory/2+24<<20, 96<<20)), collect: runtime.GC}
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
	now := []runtimemetrics.Sample{{Name: "/gc/gogc:percent"}, {Name: "/gc/heap/live:bytes"}, {Name: "/memory/classes/heap/objects:bytes"}}
	runtimemetrics.Read(now)
	percent, live, used := int(now[0].Value.Uint64()), max(now[1].Value.Uint64(), 4<<20), now[2].Value.Uint64()
	if !c.relaxed {
		c.relaxed, c.usual = true, percent
	}
	if c.usual < 0 {
		return
	}
	if want := c.usual + int(100*c.extra/live); want != percent {
		debug.SetGCPercent(want)
	}
	if used > live+live*uint64(c.usual)/100+c.extra/collectAfter && !c.collecting {
		c.collecting = true
		go c.collectOnce()
	}
}

// collectOnce ends with the collection, and holds nothing that a shutdown has to wait for.
func (c *collector) collectOnce() {
	c.collect()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.collecting = false
}
