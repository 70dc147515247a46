//go:build blackbox

// Package hostile attacks three real nodes at both of their ports while clients write:
// no node exits, no acknowledged write is lost, and memory stays bounded.
//
// The attackers connect from loopback addresses of their own, as the limits of a node
// are per address. QUORATE_SOAK multiplies how long each attack lasts.
package hostile

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/internal/testing/sample"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/test/harness"
	"github.com/quorate-db/quorate/test/load"
)

func TestMain(m *testing.M) { harness.Main(m) }

const (
	// grownMax is how much more memory than at first a node may hold after an attack, and
	// peakMax how much more it may have held at any time.
	grownMax = 128 << 20
	peakMax  = 512 << 20
)

func TestHostileLoad(t *testing.T) {
	// With a cluster secret, attackers of the peer port would not get beyond its TLS handshake.
	// The default of --memory depends on the machine, and caches that fill are no leak.
	c := harness.Start(t, harness.Shape{Nodes: 3, Shards: 4, Plain: true, Args: []string{"--memory", "48MiB"}})
	fill(t, c)
	pulse := load.StartPulse(t, c.Endpoints(), load.PulseKeys())
	before := make([]int64, c.Size+1)
	for i := 1; i <= c.Size; i++ {
		before[i], _ = c.Memory(t, i)
	}
	for number, a := range attacks {
		t.Run(a.name, func(t *testing.T) {
			a.carryOut(t, c, number)
			check(t, c, before)
			gaps := pulse.Lap()
			t.Logf("a write waited %s at worst, %s for the median key", gaps[0], gaps[len(gaps)/2].Wait.Round(time.Millisecond))
		})
	}
	pulse.Stop()
	if err := pulse.Finish(t); err != nil {
		t.Error(err)
	}
}

// attack is one kind of hostile load. run is called by so many workers at once, and
// returns when the attacker's context ends.
type attack struct {
	name    string
	workers int
	run     func(*attacker)
}

// carryOut attacks for a while, and until a connection was made.
func (a *attack) carryOut(t *testing.T, c *harness.Cluster, number int) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	s := &strikes{}
	var workers sync.WaitGroup
	for id := range a.workers {
		node := 1 + id%c.Size
		workers.Go(func() {
			a.run(&attacker{strikes: s, ctx: ctx, id: id, ip: fmt.Sprintf("127.0.1.%d", 1+number), httpAddress: c.HTTPAddress(node), peerAddress: c.PeerAddress(node)})
		})
	}
	end := time.Now().Add(time.Duration(sample.Size(t, 1)) * time.Second)
	harness.Eventually(t, "the attack", func(context.Context) error {
		if s.connections.Load() == 0 || time.Now().Before(end) {
			return errors.New("it goes on")
		}
		return nil
	})
	cancel()
	workers.Wait()
	if n := s.internal.Load(); n > 0 {
		t.Errorf("%d answers of status 500", n)
	}
	t.Logf("%d connections", s.connections.Load())
}

// check looks at the nodes after an attack.
func check(t *testing.T, c *harness.Cluster, before []int64) {
	t.Helper()
	for i := 1; i <= c.Size; i++ {
		if !c.Running(i) {
			t.Fatalf("node %d has exited: %v\n%s", i, c.ExitError(i), c.LogTail(i, 30))
		}
		if lines := c.Grep(i, "panic"); len(lines) > 0 {
			t.Errorf("node %d: %s", i, lines[0])
		}
		harness.Eventually(t, "memory is returned", func(ctx context.Context) error {
			now, most := c.Memory(t, i)
			if most > before[i]+peakMax {
				t.Errorf("node %d held %d MiB, and %d before the attacks", i, most>>20, before[i]>>20)
			}
			if now <= before[i]+grownMax {
				return nil
			}
			// Without requests the garbage collector may not run for minutes.
			_, err := harness.Do(ctx, "GET", c.Endpoint(i)+"/v1/kv?limit=200", "", kv.RequestTimeoutMax)
			return errors.Join(err, fmt.Errorf("node %d holds %d MiB, and %d before the attacks", i, now>>20, before[i]>>20))
		})
	}
}

// fill writes what the attackers scan.
func fill(t *testing.T, c *harness.Cluster) {
	one := c.Client(t, client.Config{Timeout: kv.RequestTimeoutMax})
	value := bytes.Repeat([]byte("0123456789abcdef"), 8<<10/16)
	for batch := range 20 {
		var ops []client.Op
		for i := range 50 {
			n := batch*50 + i
			ops = append(ops, client.PutOp(fmt.Sprintf("%c~hostile%04d", "0AKUeoy"[n%7], n), value))
		}
		if _, err := one.Batch(t.Context(), ops); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := one.Put(t.Context(), "large", bytes.Repeat(value, 512), client.PutOptions{}); err != nil {
		t.Fatal(err)
	}
}
