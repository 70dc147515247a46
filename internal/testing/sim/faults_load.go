package sim

import (
	"sync"
	"time"

	"github.com/quorate-db/quorate/internal/gateway"
	"github.com/quorate-db/quorate/kv"
)

// floodRequests is several times what a node's admission queue admits at first.
const floodRequests = 200

var loadFaults = []fault{
	{2, (*nemesis).lateNode},
	{1, (*nemesis).flood},
}

// lateNode makes a node short of CPU time: its messages are late, and all nodes know that.
func (n *nemesis) lateNode() {
	node, by := n.node(), n.about(200*time.Millisecond)
	id := node.ID()
	if id == 0 {
		return
	}
	n.c.fault("late-node", "%s by up to %s", node.name, by)
	n.c.net.SetLate(id, by)
	n.pause(n.about(3 * time.Second))
	n.c.net.SetLate(id, 0)
}

// flood sends a burst of reads to one node, so that the requests of its clients wait in the admission queue.
func (n *nemesis) flood() {
	node := n.node()
	if node.server() == nil {
		return
	}
	n.c.fault("flood", "%s", node.name)
	var requests sync.WaitGroup
	for i := range floodRequests {
		key := []byte(keyOf(i%n.c.config.Shards, 0, 0))
		requests.Go(func() {
			// Any of them may be refused.
			_, _ = through(node, time.Second, func(r *gateway.Request) (kv.Reading, error) {
				return r.Get(key, kv.ReadOptions{})
			})
		})
	}
	requests.Wait()
}
