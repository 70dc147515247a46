package sim

import (
	"time"

	"github.com/quorate-db/quorate/kv"
)

// strayClocks sets the clocks of a minority wrong by more than the window of request ids, for long
// enough that ids expire and leaders change.
func (n *nemesis) strayClocks() {
	nodes := n.some((len(n.c.nodes) - 1) / 2)
	for _, node := range nodes {
		off := kv.RequestIDWindow + time.Duration(n.rng.Int64N(int64(kv.RequestIDWindow)))
		if n.rng.IntN(2) == 0 {
			off = -off
		}
		n.c.fault("stray-clock", "%s by %s", node.name, off.Round(time.Second))
		node.Clock(off)
	}
	n.pause(n.about(10 * time.Second))
	for _, node := range nodes {
		node.Clock(0)
	}
}
