package router

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate-db/quorate/internal/admission"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// asClient runs a request with a turn in a queue, as the gateway does.
func asClient(ctx context.Context, q *admission.Queue, request func(context.Context) error) error {
	ticket, _ := q.TryEnter(admission.Request{Cost: 1, Continues: true})
	defer ticket.Leave(true)
	call := &admission.Call{Context: ctx, Queue: q, Ticket: &ticket}
	defer call.End()
	return request(call)
}

func errorOf[T any](_ T, err error) error { return err }

func TestRequestsThatWaitGiveUpTheirTurns(t *testing.T) {
	for name, trip := range map[string]time.Duration{"lost": 0, "distant": 300 * time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			c, q := newCluster(t, 3), admission.New(nil)
			defer q.Close()
			r, key := c.router(2), []byte("k")
			r.roundTrip = func(kv.NodeID) (time.Duration, bool) { return trip, true }
			c.behind, c.fault = true, func(call) fault { return refuse }
			if trip > 0 {
				c.fault = silent(1)
			}
			requests := []func(context.Context) error{
				func(ctx context.Context) error { return errorOf(r.Get(ctx, key, kv.ReadOptions{})) },
				func(ctx context.Context) error { return errorOf(r.MultiGet(ctx, [][]byte{key}, kv.ReadOptions{})) },
				func(ctx context.Context) error { return errorOf(r.Scan(ctx, kv.ScanRequest{Start: key})) },
				func(ctx context.Context) error { return errorOf(r.Txn(ctx, put("k", "v"), nil)) },
				func(ctx context.Context) error { return errorOf(r.DeleteRange(ctx, key, []byte("l"), nil)) },
				func(ctx context.Context) error { return r.Batch(ctx, []*kvpb.Txn{put("k", "v")}, nil)[0].Err },
			}
			var clients sync.WaitGroup
			for _, request := range requests {
				clients.Go(func() { _ = asClient(t.Context(), q, request) })
			}
			synctest.Wait()
			if s := q.Status(); s.Running != 0 || s.Parked != len(requests) {
				t.Errorf("%s: %+v", name, s)
			}
			clients.Wait()
		})
	}
}

func TestForwardedWriteHoldsNoPlaceWhileADistantMajorityStoresIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		r := c.router(1)
		r.queue, r.handlers.limits.ForwardsMax = admission.New(nil), 1
		defer r.queue.Close()
		r.roundTrip = func(kv.NodeID) (time.Duration, bool) { return 300 * time.Millisecond, true }
		r.queue.Describe = func(id kv.ShardID) *kvpb.ShardDescriptor { return c.shards[id].desc }
		c.propose = func(kv.NodeID, kv.ShardID) error {
			time.Sleep(300 * time.Millisecond)
			return nil
		}
		var clients sync.WaitGroup
		for range 3 {
			clients.Go(func() { _, _ = c.router(2).Txn(t.Context(), put("k", "v"), nil) })
			synctest.Wait()
		}
		if s := r.queue.Status(); s.Running != 0 || s.Parked != 3 {
			t.Errorf("%+v", s)
		}
		clients.Wait()
	})
}

func TestCrowdAtALostShardIsBoundedRetriesSeldomAndResumesAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, q := newCluster(t, 3), admission.New(nil)
		defer q.Close()
		c.fault = func(call) fault { return refuse }
		var clients sync.WaitGroup
		var served, refused atomic.Int32
		write := func(ctx context.Context) error { return errorOf(c.router(2).Txn(ctx, put("k", "v"), nil)) }
		for range 1100 {
			clients.Go(func() {
				if err := asClient(t.Context(), q, write); err == nil {
					served.Add(1)
				} else if errors.Is(err, admission.ErrShardFull) && kv.OutcomeOf(err) == kv.OutcomeNotApplied {
					refused.Add(1)
				}
			})
			synctest.Wait()
		}
		time.Sleep(2 * time.Second)
		c.take()
		time.Sleep(time.Second)
		if attempts := len(c.take()); attempts > 2000 {
			t.Errorf("%d attempts in a second", attempts)
		}
		c.locked(func() { c.fault = nil })
		back := time.Now()
		clients.Wait()
		if served.Load() != 1024 || refused.Load() != 76 || time.Since(back) > time.Second/2 {
			t.Errorf("%d served after %s, %d refused", served.Load(), time.Since(back), refused.Load())
		}
	})
}

// The queue of the link to a paused node fills up, and so does that of a leader that commits nothing.
func TestLargeWriteThatMeetsAFullQueueOfOneShardWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		r := c.router(2)
		r.queue = admission.New(nil)
		defer r.queue.Close()
		c.propose = func(kv.NodeID, kv.ShardID) error { return kv.Errorf(kv.CodeOverloaded, kv.OutcomeNotApplied, "full") }
		write := func(ctx context.Context) error {
			return errorOf(r.Txn(ctx, put("k", string(make([]byte, 2*largeBytes))), nil))
		}
		var client sync.WaitGroup
		client.Go(func() { _ = asClient(t.Context(), r.queue, write) })
		time.Sleep(2 * time.Second)
		synctest.Wait()
		if s := r.queue.Status(); s.Running != 0 || s.Parked != 1 {
			t.Errorf("%+v", s)
		}
		client.Wait()
	})
}
