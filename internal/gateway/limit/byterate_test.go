package limit

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

const paceRate = 1 << 20

// TestByteRate: the first request does not wait, however much it takes; others wait until
// that is paid, one after the other, and go on when some of it is given back.
func TestByteRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, begin := NewByteRate(paceRate), time.Now()
		after := func(want time.Duration, bytes int64) {
			t.Helper()
			if err := p.Enter(t.Context(), bytes); err != nil {
				t.Fatal(err)
			}
			if got := time.Since(begin).Round(time.Millisecond); got != want {
				t.Errorf("%d bytes were taken after %s, want %s", bytes, got, want)
			}
		}
		after(0, 1)
		after(0, burst+2*paceRate-1)
		if c := p.Credit(time.Now()); c != 0 {
			t.Errorf("credit %d in debt", c)
		}
		after(2*time.Second, 3*paceRate)
		time.Sleep(time.Second)
		go func() { time.Sleep(time.Second); p.Add(-paceRate) }()
		after(4*time.Second, paceRate) // it would have been after 5
		time.Sleep(time.Hour)
		begin = time.Now()
		after(0, burst) // an hour without saves no more than the credit

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		p.Add(5 * paceRate)
		before := p.Owes(time.Now())
		if err := p.Enter(ctx, paceRate); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a request that cannot wait: %v", err)
		}
		if owes := p.Owes(time.Now()); owes != before-time.Second {
			t.Errorf("a request that was refused took bytes: owes %s", owes)
		}
	})
}

// TestByteRateInOrder: waiting requests continue in order of arrival, at the configured rate.
func TestByteRateInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, begin := NewByteRate(paceRate), time.Now()
		p.Add(burst)
		var mu sync.Mutex
		var order []int
		var wg sync.WaitGroup
		for i := range 10 {
			wg.Go(func() {
				if err := p.Enter(t.Context(), paceRate); err != nil {
					t.Error(err)
				}
				mu.Lock()
				defer mu.Unlock()
				order = append(order, i)
			})
			synctest.Wait()
		}
		wg.Wait()
		if !slices.IsSorted(order) || len(order) != 10 {
			t.Errorf("order %v", order)
		}
		if took := time.Since(begin).Round(10 * time.Millisecond); took != 9*time.Second {
			t.Errorf("10 MiB at 1 MiB/s took %s, want 9 s", took)
		}
	})
}
