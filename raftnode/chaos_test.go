package raftnode

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorate-db/quorate/internal/testing/sample"
	"github.com/quorate-db/quorate/internal/testing/simnet"
	"github.com/quorate-db/quorate/kv"
)

// chaos drives writers and readers on one shard through random faults.
type chaos struct {
	*testCluster
	rng *rand.Rand // of the faults

	mu      sync.Mutex
	choose  *rand.Rand
	hosts   map[kv.NodeID]*Host // that are up
	acked   map[string]bool     // keys whose write was acknowledged
	refused map[string]bool     // keys whose write was certainly not applied
	unknown atomic.Int64
	reads   atomic.Int64
}

// pick returns a running replica, nil if there is none.
func (c *chaos) pick() *Replica {
	c.mu.Lock()
	defer c.mu.Unlock()
	for range 20 {
		h := c.hosts[kv.NodeID(c.choose.IntN(len(c.nodes))+1)]
		if h == nil {
			continue
		}
		if r, ok := h.Replica(testShard); ok {
			return r
		}
	}
	return nil
}

// write writes a new key each time, so that the outcome of each write can be checked.
func (c *chaos) write(ctx context.Context, writer int) {
	for n := 0; ctx.Err() == nil; n++ {
		key := fmt.Sprintf("w%d-%d", writer, n)
		for ctx.Err() == nil {
			r := c.pick()
			if r == nil {
				pause(10 * time.Millisecond)
				continue
			}
			err := put(r, key, "v", 800*time.Millisecond)
			c.mu.Lock()
			switch {
			case err == nil:
				c.acked[key] = true
				delete(c.refused, key)
			case kv.OutcomeOf(err) == kv.OutcomeNotApplied:
				c.refused[key] = true
			default:
				c.unknown.Add(1)
				delete(c.refused, key)
			}
			c.mu.Unlock()
			if err == nil || kv.OutcomeOf(err) != kv.OutcomeNotApplied {
				break // no retry: the test must notice commands that are applied twice
			}
			pause(5 * time.Millisecond)
		}
		pause(10 * time.Millisecond)
	}
}

// read checks that a read sees everything that was acknowledged before it began.
func (c *chaos) read(ctx context.Context) {
	for ctx.Err() == nil {
		c.mu.Lock()
		var want []string
		for key := range c.acked {
			if want = append(want, key); len(want) == 20 {
				break
			}
		}
		c.mu.Unlock()
		r := c.pick()
		if r == nil {
			pause(10 * time.Millisecond)
			continue
		}
		rctx, cancel := within(500 * time.Millisecond)
		err := r.ReadIndex(rctx)
		cancel()
		if err == nil {
			c.reads.Add(1)
			m := machineOf(r)
			for _, key := range want {
				if m.get(key) == "" {
					c.t.Errorf("node %s: a linearizable read misses %s, which was acknowledged", r.id.Node, key)
				}
			}
		}
		pause(10 * time.Millisecond)
	}
}

// fault injects one random fault.
func (c *chaos) fault() {
	id := kv.NodeID(c.rng.IntN(len(c.nodes)) + 1)
	other := id%kv.NodeID(len(c.nodes)) + 1
	switch c.rng.IntN(9) {
	case 0:
		c.net.Isolate(id, true)
	case 1:
		c.net.Cut(id, other, true) // one way
	case 2:
		c.net.Heal()
	case 3:
		c.net.SetAll(simnet.Link{
			Drop: c.rng.Float64() / 10, Duplicate: c.rng.Float64() / 5,
			DelayMin: 100 * time.Microsecond, DelayMax: time.Duration(c.rng.IntN(20)) * time.Millisecond,
		})
	case 4:
		c.net.Pause(id)
		pause(time.Duration(c.rng.IntN(2500)) * time.Millisecond)
		c.net.Resume(id)
	case 5, 6:
		c.crash(id)
	case 7:
		if r := c.pick(); r != nil {
			ctx, cancel := within(time.Second)
			_ = r.Transfer(ctx, kv.ServerID{}) // may fail
			_ = r.Snapshot(ctx)
			cancel()
		}
	case 8:
		if r := c.pick(); r != nil {
			release := c.nodes[r.id.Node].logs.store(r.id).hang()
			pause(time.Duration(c.rng.IntN(6000)) * time.Millisecond)
			release()
		}
	}
}

// crash stops a node and restarts it with a wrong clock.
func (c *chaos) crash(id kv.NodeID) {
	c.mu.Lock()
	delete(c.hosts, id)
	c.mu.Unlock()
	c.testCluster.down(id)
	pause(time.Duration(c.rng.IntN(3000)) * time.Millisecond)
	c.nodes[id].skew.Store(int64(time.Duration(c.rng.IntN(7200)-3600) * time.Second))
	c.up(id)
	c.mu.Lock()
	c.hosts[id] = c.nodes[id].host
	c.mu.Unlock()
}

// Under random faults, acknowledged writes are applied exactly once, refused writes are not
// applied, reads miss nothing, and all replicas are equal in the end.
func TestChaos(t *testing.T) {
	for _, kind := range []Kind{Durable, InMemory} {
		for seed := range uint64(sample.Size(t, 2)) {
			t.Run(fmt.Sprintf("%s/%d", kind, seed), func(t *testing.T) {
				bubbleWith(t, 3+2*int(seed%2), kind, func(o *Options) {
					o.Timing.SnapshotEntries, o.Timing.TrailingEntries = 200, 50
				}, func(tc *testCluster) {
					c := &chaos{
						testCluster: tc, rng: rand.New(rand.NewPCG(seed, 1)), choose: rand.New(rand.NewPCG(seed, 2)),
						hosts: map[kv.NodeID]*Host{}, acked: map[string]bool{}, refused: map[string]bool{},
					}
					for id, n := range tc.nodes {
						c.hosts[id] = n.host
					}
					c.run()
				})
			})
		}
	}
}

func (c *chaos) run() {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	for w := range 6 {
		wg.Go(func() { c.write(ctx, w) })
	}
	for range 3 {
		wg.Go(func() { c.read(ctx) })
	}
	for range 25 {
		c.fault()
		pause(time.Duration(c.rng.IntN(1500)) * time.Millisecond)
	}
	c.net.Heal()
	pause(10 * time.Second)
	cancel()
	wg.Wait()
	c.putSomewhere("end", "v")
	c.converged()
	m := machineOf(c.leader())
	m.mu.Lock()
	defer m.mu.Unlock()
	for key := range c.acked {
		if m.state.Values[key] == "" {
			c.t.Errorf("%s was acknowledged and lost", key)
		}
	}
	for key := range c.refused {
		if m.state.Values[key] != "" {
			c.t.Errorf("%s was reported as not applied, but it exists", key)
		}
	}
	written := 0
	for key := range m.state.Values {
		if strings.HasPrefix(key, "w") {
			written++
		}
	}
	if extra := m.state.Count - written - 1; extra > 5 { // putSomewhere may have had unknown outcomes
		c.t.Errorf("%d commands were applied for %d keys", m.state.Count, written)
	}
	if len(c.acked) < 500 || c.reads.Load() < 500 {
		c.t.Errorf("too few operations to test anything: %d writes, %d unknown, %d reads", len(c.acked), c.unknown.Load(), c.reads.Load())
	}
	c.t.Logf("%d writes, %d unknown, %d reads", len(c.acked), c.unknown.Load(), c.reads.Load())
}
