package sim

import (
	"math/rand/v2"
	"time"
)

// nemesis injects faults of one kind, one after the other, until it is stopped. Nemeses run
// concurrently, so faults of different kinds overlap.
type nemesis struct {
	c      *Cluster
	rng    *rand.Rand
	faults []fault
	every  time.Duration
	stop   <-chan struct{}
}

// fault is one kind of fault. do returns when it is over and undone.
type fault struct {
	weight int
	do     func(*nemesis)
}

func nemeses(c *Cluster) []*nemesis {
	var out []*nemesis
	add := func(every time.Duration, kinds ...[]fault) {
		for _, faults := range kinds {
			if every > 0 {
				out = append(out, &nemesis{c: c, rng: c.rng(uint64(9000 + len(out))), faults: faults, every: every})
			}
		}
	}
	add(c.config.FaultEvery, networkFaults, processFaults, controlFaults, diskFaults)
	add(c.config.ChangeEvery, rangeChanges, rangeChanges, replicaChanges, replicaChanges, nodeChanges)
	if c.config.Rules {
		add(c.config.ChangeEvery/2, ruleChanges)
	}
	if c.config.Sick {
		add(c.config.FaultEvery, sickFaults)
	}
	add(2*c.config.FaultEvery, loadFaults)
	return out
}

func (n *nemesis) run(stop <-chan struct{}) {
	n.stop = stop
	n.c.still.acting.Add(1)
	defer n.c.still.acting.Add(-1)
	total := 0
	for _, f := range n.faults {
		total += f.weight
	}
	for n.pause(n.about(n.every)) {
		at := n.rng.IntN(total)
		for _, f := range n.faults {
			if at -= f.weight; at < 0 {
				f.do(n)
				break
			}
		}
	}
}

// about returns a random duration around a mean.
func (n *nemesis) about(mean time.Duration) time.Duration {
	return mean/4 + time.Duration(n.rng.Int64N(int64(mean)*3/2+1))
}

// pause waits. It returns false if the nemesis must stop. A fault in progress is still undone.
func (n *nemesis) pause(d time.Duration) bool {
	n.c.still.acting.Add(-1)
	defer n.c.still.acting.Add(1)
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		if end := n.c.still.until.Load(); end != nil {
			<-*end
			return false
		}
		return true
	case <-n.stop:
		return false
	}
}

func (n *nemesis) node() *Node { return n.c.nodes[n.rng.IntN(len(n.c.nodes))] }

// some returns count different nodes.
func (n *nemesis) some(count int) []*Node {
	out := make([]*Node, 0, count)
	for _, i := range n.rng.Perm(len(n.c.nodes))[:count] {
		out = append(out, n.c.nodes[i])
	}
	return out
}
