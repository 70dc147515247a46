package router

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate-db/quorate/internal/admission"
	"github.com/quorate-db/quorate/kv"
)

// A replica that has stopped following delays a read once. Until it has caught up, the leader serves
// its reads.
func TestAFollowerThatLagsIsNotAsked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		c.mustPut("k")
		c.take()
		caughtUp := make(chan struct{})
		c.readIndex = func(ctx context.Context, node kv.NodeID, _ kv.ShardID) error {
			if node != 2 {
				return nil
			}
			select {
			case <-caughtUp:
				return nil
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		reads := func(by kv.NodeID, after time.Duration) {
			t.Helper()
			began := time.Now()
			_, served := c.mustGet(2, "k", kv.ReadOptions{})
			if took := time.Since(began); served.Node != by || took != after {
				t.Errorf("node %s answered after %s, want node %s after %s", served.Node, took, by, after)
			}
		}
		reads(1, c.router(2).timing.LeaderPoll)
		reads(1, 0)
		close(caughtUp)
		synctest.Wait()
		c.take()
		reads(2, 0)
		if calls := c.take(); len(calls) != 0 {
			t.Errorf("it called %v", calls)
		}
	})
}

func TestABusyFollowerDoesNotPassItsReadsOn(t *testing.T) {
	for name, burden := range map[string]func(*testing.T, *Router){
		"late": func(_ *testing.T, r *Router) { r.delay = func() time.Duration { return 100 * time.Millisecond } },
		"flooded": func(t *testing.T, r *Router) {
			r.queue = admission.New(nil)
			t.Cleanup(r.queue.Close)
			r.queue.TryEnter(admission.Request{Cost: 1 << 30})
			go func() { _, _ = r.queue.Enter(t.Context(), admission.Request{Cost: 1}) }()
			synctest.Wait()
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 3)
			c.mustPut("k")
			c.readIndex = func(ctx context.Context, _ kv.NodeID, _ kv.ShardID) error {
				time.Sleep(time.Second / 2)
				return ctx.Err()
			}
			burden(t, c.router(2))
			if _, served := c.mustGet(2, "k", kv.ReadOptions{}); served.Node != 2 {
				t.Errorf("%s: node %s answered", name, served.Node)
			}
		})
	}
}

// A replica whose copy is damaged leaves the read to the leader.
func TestADamagedFollowerIsNotAsked(t *testing.T) {
	c := newCluster(t, 2)
	c.mustPut("k")
	c.nodes[2].damaged = true
	if _, served := c.mustGet(2, "k", kv.ReadOptions{}); served.Node != 1 {
		t.Errorf("node %s answered", served.Node)
	}
}
