package sim

import "time"

// stallLinks delays all messages between some nodes for up to ten seconds. Then they arrive at
// once, as after a paused process or a full socket.
func (n *nemesis) stallLinks() {
	nodes := n.some(len(n.c.nodes))
	d := n.about(4 * time.Second)
	k := 1 + n.rng.IntN(len(nodes)-1)
	n.c.fault("stall", "%s to %s for %s", names(nodes[:k]), names(nodes[k:]), d)
	set := func(on bool) {
		for _, from := range nodes[:k] {
			for _, to := range nodes[k:] {
				n.c.net.Stall(from.ID(), to.ID(), on)
			}
		}
	}
	set(true)
	n.pause(d)
	set(false)
}
