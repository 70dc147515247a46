package client

import (
	"context"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate-db/quorate/kv"
)

// isolated answers as a node without a majority does: with an error, when its time is over.
func isolated(r *http.Request) (*http.Response, error) {
	limit, _ := time.ParseDuration(r.Header.Get("Quorate-Timeout"))
	time.Sleep(limit)
	return unavailable(r)
}

// oneBad returns a step in which only the node n0 fails, and the number of its requests.
func oneBad(bad step) (step, *atomic.Int32) {
	var count atomic.Int32
	return func(r *http.Request) (*http.Response, error) {
		if r.URL.Host != "n0:1" {
			return okPut(r)
		}
		count.Add(1)
		return bad(r)
	}, &count
}

// TestOneSlowNodeFailsNoCall: calls with a short deadline reach another node, and mostly avoid the bad one.
func TestOneSlowNodeFailsNoCall(t *testing.T) {
	for name, bad := range map[string]step{"hung": hang, "isolated": isolated} {
		synctest.Test(t, func(t *testing.T) {
			step, asked := oneBad(bad)
			c, _ := scripted(t, 3, nil, step)
			for range 100 {
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				if _, err := c.Put(ctx, "k", nil, PutOptions{}); err != nil {
					t.Errorf("%s: %v", name, err)
				}
				cancel()
				time.Sleep(100 * time.Millisecond)
			}
			if n := asked.Load(); n < 2 || n > 4 {
				t.Errorf("%s: the node got %d requests in 10 s", name, n)
			}
		})
	}
}

// TestNodeThatOutlastsTheContextIsAvoided: a deadline too short for a retry still marks the node.
func TestNodeThatOutlastsTheContextIsAvoided(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		step, asked := oneBad(hang)
		c, _ := scripted(t, 3, nil, step)
		for range 30 {
			ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
			c.Get(ctx, "k", ReadOptions{})
			cancel()
		}
		if n := asked.Load(); n != 1 {
			t.Errorf("the node got %d requests", n)
		}
	})
}

func TestOnlyNodeGetsTheWholeDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, s := scripted(t, 1, nil, hang)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := c.Get(ctx, "k", ReadOptions{}); err == nil || len(s.seen) != 1 {
			t.Errorf("%v after %d attempts", err, len(s.seen))
		}
	})
}

func TestLockOutlastsAHungNode(t *testing.T) {
	for _, endpoints := range []int{1, 3} {
		for _, grace := range []time.Duration{0, 2 * time.Second} {
			synctest.Test(t, func(t *testing.T) {
				step, _ := oneBad(hang)
				if endpoints == 1 { // a load balancer in front of three nodes
					var turn atomic.Int32
					step = func(r *http.Request) (*http.Response, error) {
						if turn.Add(1)%3 == 0 {
							return hang(r)
						}
						return okPut(r)
					}
				}
				c, _ := scripted(t, endpoints, nil, step)
				l, err := c.Lock(t.Context(), "k", LockOptions{TTL: 5 * time.Second, Grace: grace})
				if err != nil {
					t.Fatal(err)
				}
				defer l.Release(t.Context())
				time.Sleep(time.Minute)
				if err := context.Cause(l.Context()); err != nil {
					t.Errorf("%d endpoints, grace %s: %v", endpoints, grace, err)
				}
			})
		}
	}
}

// TestLockGrace: a holder that is cut off is told in time to stop, and keeps the lock meanwhile if it can.
func TestLockGrace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var network atomic.Value
		network.Store(okPut)
		c, _ := scripted(t, 3, nil, func(r *http.Request) (*http.Response, error) { return network.Load().(step)(r) })
		if _, err := c.Lock(t.Context(), "k", LockOptions{TTL: 15 * time.Second, Grace: 8 * time.Second}); err == nil {
			t.Error("a grace period that leaves no time for renewals is accepted")
		}
		began := time.Now()
		l, err := c.Lock(t.Context(), "k", LockOptions{TTL: 15 * time.Second, Grace: 5 * time.Second})
		if err != nil {
			t.Fatal(err)
		}
		defer l.Release(t.Context())
		network.Store(step(hang))
		<-l.Context().Done()
		if after, left := time.Since(began), time.Until(l.Deadline()); after != 10*time.Second || left != 5*time.Second {
			t.Errorf("the context ended after %s, with %s left", after, left)
		}
		network.Store(okPut)
		time.Sleep(time.Minute)
		if left := time.Until(l.Deadline()); left < 10*time.Second {
			t.Errorf("the lock was not renewed while its holder stopped: %s left", left)
		}
		network.Store(refuse(412, kv.CodeFenceLost, kv.OutcomeNotApplied))
		time.Sleep(5 * time.Second)
		if !l.Deadline().IsZero() {
			t.Errorf("a lost lock lasts until %s", l.Deadline())
		}
	})
}
