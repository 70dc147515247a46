package router

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate-db/quorate/kv"
)

// A node that cannot reach a shard's leader says so soon, even if another shard is further behind.
func TestWatchNoticesSilence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, "m")
		c.transactions.Store(true)
		c.locked(func() { c.shards[2].leader, c.shards[3].leader = 1, 2 })
		c.mustPut("a", "z")
		next, stop := pull(c.router(1), kv.WatchRequest{Spans: []kv.Span{{End: []byte("n")}}})
		defer stop()
		next()
		c.mustPut("z")
		for range 10 {
			if got := next(); got.Waiting != "" {
				t.Fatalf("a healthy watch waits for %s", got.Waiting)
			}
		}
		c.locked(func() { c.fault = silent(2) })
		for cut := time.Now(); next().Waiting != "shard 3: timeout"; {
			if time.Since(cut) > 9*time.Second {
				t.Fatal("the watch seems to be current")
			}
		}
	})
}

// A client that polls a quiet range for less than five seconds at a time still advances.
func TestShortPollsAdvance(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, "m")
		c.transactions.Store(true)
		c.mustPut("a")
		w := &watcher{t: t, c: c, start: "l", end: "n"}
		for range 200 {
			c.mustPut("a")
			ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
			w.watch(ctx, c.router(2), func() bool { return false })
			cancel()
			if lag := c.router(2).now().Sub(w.at.Time()); lag > feedLate+time.Second {
				t.Fatalf("the watch is %s behind", lag)
			}
		}
	})
}
