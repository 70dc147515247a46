package sim

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/meta"
)

// finalClient is the client number of the reads at the end of a run.
const finalClient = 1 << 20

// stuckAfter is how long, in virtual time, a run may take.
const stuckAfter = 4 * time.Hour

// Result describes a run.
type Result struct {
	Config     Config
	Violations []string // found during the run
	Ops        OpCounts
	Faults     map[string]int
	Counts     Counts
	Virtual    time.Duration // duration in virtual time
	Schedule   []string      // events with their times

	records   []record
	denied    []record
	crossings []*crossing
	fenced    []fencedWrite
}

// FaultsTotal returns the number of faults.
func (r *Result) FaultsTotal() int {
	n := 0
	for _, k := range r.Faults {
		n += k
	}
	return n
}

// Run runs a cluster under load and faults, ends the faults, and checks the final state. It must
// be called inside a bubble of testing/synctest. Result.Check, which must be called outside of it,
// returns the violations.
func Run(config Config) *Result {
	return run(config, func(c *Cluster, h *history) { c.load(h) })
}

// run is Run with other events than the load and the faults.
func run(config Config, events func(*Cluster, *history)) *Result {
	c := NewCluster(config)
	h := &history{}
	if err := c.Start(); err != nil {
		c.watch.violation("C7: the cluster is not founded: %v", err)
	} else {
		events(c, h)
		if c.watch.whole() { // otherwise it may never come to rest
			c.finish(h)
		}
	}
	c.Close()
	return c.result(h)
}

// load runs clients and nemeses until there were enough requests, or a violation. All nemeses stop
// together: one that stops no longer keeps the others from causing a second loss.
func (c *Cluster) load(h *history, more ...*nemesis) { c.loadUntil(nil, h, more...) }

// loadUntil is load that also ends when over is closed.
func (c *Cluster) loadUntil(over <-chan struct{}, h *history, more ...*nemesis) {
	stop := make(chan struct{})
	var clients, others sync.WaitGroup
	for i := range c.config.Clients {
		clients.Go(func() { newClient(c, h, i).run(stop) })
	}
	for i := range watchersMax {
		w := newWatcher(c, h, i)
		h.watchers = append(h.watchers, w)
		others.Go(func() { w.run(stop) })
	}
	others.Go(func() { c.sampleUntil(stop) })
	for _, n := range append(nemeses(c), more...) {
		others.Go(func() { n.run(stop) })
	}
	done := make(chan struct{})
	go func() { clients.Wait(); close(done) }()
	select {
	case <-done:
	case <-over:
	case <-time.After(stuckAfter):
		c.watch.violation("C7: %d of %d operations after %s", h.asked(), c.config.Ops, stuckAfter)
	}
	close(stop)
	clients.Wait()
	others.Wait()
}

// sampleUntil compares digests from time to time. States grow, so a long run does it less often: it
// would otherwise spend half of its CPU time here.
func (c *Cluster) sampleUntil(stop <-chan struct{}) {
	for {
		select {
		case <-stop:
			return
		case <-time.After(max(500*time.Millisecond, c.now()/100)):
			c.sampleDigests()
			c.countEvents()
		}
	}
}

// finish ends all faults, waits until the cluster is whole and at rest, and checks all of it.
func (c *Cluster) finish(h *history) {
	c.note("healing everything")
	c.net.SetAll(c.calm())
	for _, n := range c.nodes {
		n.Mend()
		n.SlowDisk(0)
		c.net.Resume(n.ID())
	}
	c.sweepRemoved()
	for _, n := range c.members() {
		if err := n.Start(); err != nil {
			c.watch.violation("C8: %v", err)
		}
	}
	if c.config.ChangeEvery > 0 {
		if err := c.settle(); err != nil {
			c.watch.violation("C10: %v", err)
		}
	}
	if err := c.AwaitWhole(settleWithin); err != nil {
		c.watch.violation("C7: %v", err)
		return
	}
	if err := c.await(restWithin, time.Second, c.damaged); err != nil {
		c.watch.violation("C7: %v", err)
	}
	c.askAllAgain()
	if down := c.firstDown(); down != "" {
		c.watch.violation("C7: %s is down although all is healed", down)
		return
	}
	if err := c.await(settleWithin, time.Second, c.openTransactions); err != nil {
		c.watch.violation("C11: %v", err)
	}
	c.readAll(h)
	for _, w := range h.watchers {
		w.finish()
	}
	if err := c.awaitEqual(settleWithin); err != nil {
		c.watch.violation("C7: %v", err)
	}
	c.sampleDigests()
	c.countEvents()
	if c.firstDown() == "" {
		c.checkMaps()
		c.checkShape()
	}
	if err := c.await(quietWithin, time.Second, c.falseAlarm); err != nil {
		c.watch.violation("C14: %v", err)
	}
}

// firstDown names a member that is not running, "" if all are.
func (c *Cluster) firstDown() string {
	for _, n := range c.members() {
		if n.server() == nil {
			return n.name
		}
	}
	return ""
}

// readAll reads every group through every node, as the last operations of the history.
func (c *Cluster) readAll(h *history) {
	for _, n := range c.members() {
		running := n.server()
		if running == nil {
			continue // firstDown reports this
		}
		for shard := range c.config.Shards {
			for group := range c.config.Groups {
				cl := newClient(c, h, finalClient)
				cl.home = n.index
				r := cl.begin(n, shard, group, request{read: true, cells: []int{0, 1, counter}})
				ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
				keys := [][]byte{[]byte(keyOf(shard, group, 0)), []byte(keyOf(shard, group, 1)), []byte(keyOf(shard, group, counter))}
				readings, err := running.Router().MultiGet(ctx, keys, kv.ReadOptions{})
				cancel()
				if err != nil {
					c.watch.violation("C7: %s cannot read s%02d/g%02d when all is healed: %v", n.name, shard, group, err)
					continue
				}
				cl.end(&r)
				for _, part := range cl.parts(r, readings) {
					h.add(part)
				}
			}
		}
	}
}

// awaitEqual returns when all replicas of every shard, including the meta shard, have applied the
// same index.
func (c *Cluster) awaitEqual(within time.Duration) error {
	return c.await(within, 20*time.Millisecond, func() string {
		if behind := c.behind(); behind != "" {
			return behind
		}
		c.sampleDigests()
		return c.behind() // nothing was applied meanwhile
	})
}

func (c *Cluster) behind() string {
	applied := map[kv.ShardID]uint64{}
	for _, n := range c.members() {
		running := n.server()
		if running == nil {
			return n.name + " is down"
		}
		for _, r := range running.Host().Replicas() {
			s := r.Status()
			at, known := applied[s.ID.Shard]
			if known && at != s.AppliedIndex {
				return fmt.Sprintf("shard %s is applied to %d and to %d", s.ID.Shard, at, s.AppliedIndex)
			}
			applied[s.ID.Shard] = s.AppliedIndex
		}
	}
	return ""
}

// checkMaps checks that every node's map covers the key space (C7).
func (c *Cluster) checkMaps() {
	for _, n := range c.members() {
		m := meta.NewShardMap(n.server().Meta().State()).Range(nil, nil)
		var end []byte
		for i, d := range m {
			if string(d.Start) != string(end) || i > 0 && len(d.Start) == 0 {
				c.watch.violation("C7: the map of %s: shard %d begins at %q, the one before ends at %q", n.name, d.Shard, d.Start, end)
			}
			end = d.End
		}
		if c.config.ChangeEvery == 0 && len(m) != c.config.Shards || len(m) == 0 || len(end) != 0 {
			c.watch.violation("C7: the map of %s has %d shards and ends at %q", n.name, len(m), end)
		}
	}
}

func (c *Cluster) result(h *history) *Result {
	r := &Result{Config: c.config, Violations: c.watch.broken(), Virtual: c.now()}
	r.records, r.Ops = h.take()
	r.denied, r.crossings, r.fenced = h.denied, h.crossings.list, h.fenced.list // no more requests are sent
	r.Violations = append(r.Violations, h.fenced.late()...)
	c.watch.mu.Lock()
	r.Counts = c.watch.counts
	c.watch.mu.Unlock()
	c.log.mu.Lock()
	r.Schedule, r.Faults = c.log.lines, c.log.kinds
	c.log.mu.Unlock()
	return r
}
