package router

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate-db/quorate/kv"
)

func TestFollowersShareForwardedReads(t *testing.T) {
	const reads = 12 * shareRun
	for _, tc := range []struct {
		name             string
		clients          int
		level            kv.Level
		lagging, distant kv.NodeID
		want             [3]int // percent of the reads that each node serves at least; 0 = none
	}{
		{"many at once", 64, kv.Level5, 0, 0, [3]int{10, 30, 30}},
		{"few at once", 4, kv.Level5, 0, 0, [3]int{100, 0, 0}},
		{"before the upgrade", 64, kv.Level4, 0, 0, [3]int{100, 0, 0}},
		{"a follower gets no read index", 64, kv.Level5, 2, 0, [3]int{40, 0, 30}},
		{"a follower is far away", 64, kv.Level5, 0, 3, [3]int{40, 30, 0}},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 4)
			d := c.shards[2].desc
			d.Replicas = d.Replicas[:3]
			c.mustPut("k")
			c.readIndex = func(ctx context.Context, node kv.NodeID, _ kv.ShardID) error {
				if node == tc.lagging {
					<-ctx.Done()
				}
				time.Sleep(time.Millisecond)
				return ctx.Err()
			}
			r := c.router(4)
			r.level = func() kv.Level { return tc.level }
			r.roundTrip = func(node kv.NodeID) (time.Duration, bool) {
				return map[kv.NodeID]time.Duration{tc.distant: 100 * time.Millisecond}[node], true
			}
			served := map[kv.NodeID]int{}
			var clients sync.WaitGroup
			for range tc.clients {
				clients.Go(func() {
					for range reads / tc.clients {
						got, err := r.Get(t.Context(), []byte("k"), kv.ReadOptions{})
						if err != nil || got.Item == nil {
							t.Errorf("%s: %v, %v", tc.name, got, err)
						}
						c.locked(func() { served[got.Served.Node]++ })
					}
				})
			}
			clients.Wait()
			for i, percent := range tc.want {
				if n := served[kv.NodeID(i+1)]; n < percent*reads/100 || percent == 0 && n > 0 {
					t.Errorf("%s: the nodes served %v", tc.name, served)
				}
			}
		})
	}
}
