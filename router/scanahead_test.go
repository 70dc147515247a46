package router

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate-db/quorate/kv"
)

const farTrip = 100 * time.Millisecond

// farShards returns three shards with three keys each, whose reads take a round trip, and counts those.
func farShards(t *testing.T) (*Router, []string, *atomic.Int32) {
	c := newCluster(t, 1, "h", "p")
	c.transactions.Store(true)
	keys := []string{"a", "b", "c", "h", "i", "j", "q", "r", "s"}
	c.mustPut(keys...)
	var reads atomic.Int32
	c.readIndex = func(context.Context, kv.NodeID, kv.ShardID) error {
		reads.Add(1)
		time.Sleep(farTrip)
		return nil
	}
	return c.router(1), keys, &reads
}

func TestScanOfFarShardsTakesTwoRoundTrips(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, keys, _ := farShards(t)
		for _, reverse := range []bool{false, true} {
			for limit := 4; limit <= 10; limit++ {
				req, began := kv.ScanRequest{Limit: limit, Reverse: reverse}, time.Now()
				var got []string
				for more := true; more; {
					page, err := r.Scan(t.Context(), req)
					if err != nil || len(page.Items) != min(limit, len(keys)-len(got)) {
						t.Fatalf("%+v: %d items, %v", req, len(page.Items), err)
					}
					if took := time.Since(began); got == nil && took > farTrip*22/10 {
						t.Errorf("%+v took %s", req, took)
					}
					for _, item := range page.Items {
						got = append(got, string(item.Key))
					}
					if more = page.More; reverse {
						req.End = page.Resume
					} else {
						req.Start = page.Resume
					}
				}
				if reverse {
					slices.Reverse(got)
				}
				if !slices.Equal(got, keys) {
					t.Errorf("%+v: %q", req, got)
				}
			}
		}
	})
}

func TestLateNodeDoesNotReadAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _, reads := farShards(t)
		r.delay = func() time.Duration { return farTrip }
		if _, err := r.Scan(t.Context(), kv.ScanRequest{Limit: 2}); err != nil || reads.Load() != 1 {
			t.Errorf("%d reads: %v", reads.Load(), err)
		}
	})
}

func TestScanReadsAheadAfterANearShard(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, "h", "p")
		c.mustPut("a", "h", "q")
		c.readIndex = func(_ context.Context, _ kv.NodeID, shard kv.ShardID) error {
			if shard != 2 {
				time.Sleep(farTrip)
			}
			return nil
		}
		began := time.Now()
		page, err := c.router(1).Scan(t.Context(), kv.ScanRequest{})
		if took := time.Since(began); err != nil || len(page.Items) != 3 || took > farTrip*22/10 {
			t.Errorf("%d items after %s, %v", len(page.Items), took, err)
		}
	})
}

func TestScanSeldomReadsAheadInVain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _, reads := farShards(t)
		for range 1 + aheadPause {
			if _, err := r.Scan(t.Context(), kv.ScanRequest{Limit: 2}); err != nil {
				t.Fatal(err)
			}
		}
		if n := reads.Load(); n != 3+aheadPause {
			t.Errorf("%d reads", n)
		}
	})
}
