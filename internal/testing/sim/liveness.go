package sim

import (
	"fmt"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate-db/quorate/internal/gateway"
	"github.com/quorate-db/quorate/internal/testing/simnet"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// A campaign's faults all end, and that hides a shard that only recovers because they do. The liveness
// phase (C15) stops the nemeses at a random moment, with their faults in place. It heals a bare majority of
// the machines, the core, and the others fail for good. Each shard with a majority in the core must then
// commit a write in bounded time, under the same load.
const (
	// resumeWithin is that bound, without the time that messages spend on the links.
	resumeWithin = 3 * time.Second
	// resumeTrips are the round trips of those messages: a pre-vote, a vote, finding where the logs match, the
	// missing entries, and the write.
	resumeTrips = 5
	// The nodes wait longer on purpose in two cases, each with a second fault. A process that has just started waits
	// for the absent nodes before it votes (protocols.md rule 24: old copies do not vote). And silence is excused
	// while a node lacks CPU time.
	startWait = 3 * time.Second
	lateWait  = 3 * time.Second
	// entryOverhead is about what a log entry has beside the steady writer's value.
	entryOverhead = 300
)

// standstill holds the nemeses in their pauses.
type standstill struct {
	until  atomic.Pointer[chan struct{}] // closed at its end; nil before it begins
	acting atomic.Int32                  // nemeses that are not in a pause
}

// runLiveness is Run with a steady writer, and with a liveness phase at the end of the load.
func runLiveness(config Config) *Result {
	config.Ops = math.MaxInt
	return run(config, func(c *Cluster, h *history) {
		// A replica that has lost acknowledged entries cannot be part of a bare majority.
		c.losing.Lock()
		defer c.losing.Unlock()
		over := make(chan struct{})
		var wg sync.WaitGroup
		wg.Go(func() { c.writeSteadily(over) })
		wg.Go(func() { c.loadUntil(over, h) })
		c.livenessPhase()
		close(over)
		wg.Wait()
	})
}

// writeSteadily writes to the first shard, one value after the other, at up to a third of a link's bandwidth.
func (c *Cluster) writeSteadily(stop <-chan struct{}) {
	value := make([]byte, c.config.SteadyBytes)
	every := 3 * c.linkTime(len(value)+entryOverhead)
	for i := 0; ; i++ {
		next := time.After(max(every, 2*time.Millisecond))
		for _, n := range c.nodes {
			if s, ok := n.status(kv.FirstDataShard); ok && s.LeaderReady {
				_ = n.put(fmt.Sprint("s00/steady", i%4), value, 5*time.Second) // may fail under faults
			}
		}
		select {
		case <-next:
		case <-stop:
			return
		}
	}
}

func (c *Cluster) linkTime(bytes int) time.Duration {
	return time.Duration(bytes) * time.Second / time.Duration(c.config.Bandwidth)
}

// status returns the status of a machine's replica of a shard, if one runs.
func (n *Node) status(shard kv.ShardID) (kv.ReplicaStatus, bool) {
	if running := n.server(); running != nil {
		if r, ok := running.Host().Replica(shard); ok {
			return r.Status(), true
		}
	}
	return kv.ReplicaStatus{}, false
}

// put writes a key that is in no history.
func (n *Node) put(key string, value []byte, timeout time.Duration) error {
	txn := &kvpb.Txn{Then: []*kvpb.Op{{Kind: kvpb.OpKind_OP_PUT, Key: []byte(key), Value: value}}}
	_, err := through(n, timeout, func(r *gateway.Request) (kv.Written, error) { return r.Txn(txn, gateway.Write{}) })
	return err
}

func (c *Cluster) livenessPhase() {
	n := &nemesis{c: c, rng: c.rng(8000)}
	time.Sleep(n.about(8 * time.Second))
	end := make(chan struct{})
	defer close(end)
	c.still.until.Store(&end)
	for c.still.acting.Load() > 0 {
		time.Sleep(10 * time.Millisecond)
	}

	nodes := n.some(len(c.nodes))
	core, rest := nodes[:len(nodes)/2+1], nodes[len(nodes)/2+1:]
	c.note("liveness phase: healing %s", names(core))
	n.heal(core)
	var wg sync.WaitGroup
	for _, node := range rest {
		failure := lastFailures[n.rng.IntN(len(lastFailures))]
		c.fault("for-good", "%s %s", node.name, failure.what)
		wg.Go(func() { failure.do(node) })
	}
	for shard := range c.config.Shards {
		wg.Go(func() { c.expectCommit(core, shard) })
	}
	wg.Wait()
}

// heal ends all faults of some machines and of the links between them.
func (n *nemesis) heal(core []*Node) {
	n.c.late.on.Store(false)
	close(n.c.late.healed)
	for _, node := range core {
		node.Mend()
		node.SlowDisk(0)
		n.c.net.Resume(node.ID())
		n.c.net.SetLate(node.ID(), 0)
		for _, other := range core {
			n.c.net.SetLink(node.ID(), other.ID(), n.c.calm())
			n.c.net.Stall(node.ID(), other.ID(), false)
		}
	}
	for _, node := range core {
		n.restart(node)
	}
}

// lastFailures are what happens to a machine outside the core, in addition to the faults that it has.
var lastFailures = []struct {
	what string
	do   func(*Node)
}{
	{"is killed", func(n *Node) { n.Crash(simnet.Killed, 100, nil) }},
	{"loses power", func(n *Node) { n.Crash(simnet.Lost, 0, nil) }},
	{"is cut off", func(n *Node) { n.c.net.Isolate(n.ID(), true) }},
	{"has a disk that hangs", func(n *Node) { n.Stall(true) }},
	{"sends, but receives nothing", func(n *Node) {
		for _, other := range n.c.nodes {
			n.c.net.Cut(other.ID(), n.ID(), true)
		}
	}},
}

// expectCommit checks C15 for one of the ranges that the cluster was founded with.
func (c *Cluster) expectCommit(core []*Node, shard int) {
	began, id := time.Now(), kv.FirstDataShard+kv.ShardID(shard)
	time.Sleep(50 * time.Millisecond) // replicas that have just started read their logs
	holders := majorityOf(core, id)
	if len(holders) == 0 {
		return
	}
	bound := c.resumeBound(core)
	// A new write starts every 100 ms, so the time of the first success does not depend on a client's timeout.
	var took atomic.Int64
	var writes sync.WaitGroup
	for i := 0; took.Load() == 0 && time.Since(began) < bound+time.Minute; i++ {
		writes.Go(func() {
			if holders[i%len(holders)].put(fmt.Sprintf("s%02d/live", shard), nil, kv.RequestTimeoutDefault) == nil {
				took.CompareAndSwap(0, int64(time.Since(began)))
			}
		})
		time.Sleep(100 * time.Millisecond)
	}
	writes.Wait()
	switch took := time.Duration(took.Load()); {
	case took == 0:
		c.watch.violation("C15: shard %s has a majority, but commits nothing\n%s", id, c.describe())
	case took > bound:
		c.watch.violation("C15: shard %s has a majority, but commits only after %s; the bound is %s", id, took, bound)
	default:
		c.note("shard %s commits after %s; the bound is %s", id, took, bound)
	}
}

// resumeBound returns how long the core may take to commit, from now.
func (c *Cluster) resumeBound(core []*Node) time.Duration {
	bound := resumeWithin + resumeTrips*c.config.Apart + c.linkTime(c.missingBytes(core))
	if c.net.Late(0) > 0 {
		bound += lateWait
	}
	// Faults may have kept a process from that wait until now.
	if slices.ContainsFunc(core, func(n *Node) bool { return n.crashedSince(0) }) {
		bound += startWait
	}
	return bound
}

// majorityOf returns the machines of the core that vote in a shard, or nil unless they are a majority in each
// configuration that one of them knows.
func majorityOf(core []*Node, shard kv.ShardID) (holders []*Node) {
	for _, n := range core {
		s, ok := n.status(shard)
		if !ok || !slices.Contains(s.Members, kv.Member{ID: s.ID, Voter: true}) {
			continue
		}
		lead := 0
		for _, m := range s.Members {
			switch {
			case !m.Voter:
			case slices.Contains(ids(core), m.ID.Node):
				lead++
			default:
				lead--
			}
		}
		if lead <= 0 {
			return nil
		}
		holders = append(holders, n)
	}
	return holders
}

// missingBytes estimates what the replicas of the core lack of each other's logs. All shards share the links.
func (c *Cluster) missingBytes(core []*Node) int {
	entries := 0
	for shard := range c.config.Shards {
		var ends []uint64
		for _, n := range core {
			if s, ok := n.status(kv.FirstDataShard + kv.ShardID(shard)); ok {
				ends = append(ends, s.LastIndex)
			}
		}
		if len(ends) > 0 {
			entries += int(slices.Max(ends) - slices.Min(ends))
		}
	}
	// The steady writer's values are in some of those entries, and its next one may go first.
	values := min(entries, int(c.now()/(3*c.linkTime(c.config.SteadyBytes+entryOverhead)))) + 1
	return entries*entryOverhead + values*c.config.SteadyBytes
}
