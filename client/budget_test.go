package client

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate-db/quorate/kv"
)

var busy = refuse(429, kv.CodeOverloaded, kv.OutcomeNotApplied, "Retry-After", "1")

// putAtOnce makes many calls at the same time, and returns how many have failed.
func putAtOnce(t *testing.T, c *Client, calls int) int {
	var failed atomic.Int64
	var all sync.WaitGroup
	for range calls {
		all.Go(func() {
			if _, e := put(t, c); e != nil {
				failed.Add(1)
			}
		})
	}
	all.Wait()
	return int(failed.Load())
}

func TestRetriesStayWithinTheBudget(t *testing.T) {
	const calls, budget = 500, retryTokensMax + 10*retryTokensPerSecond // a call lasts 10 s
	for name, c := range map[string]struct {
		step step
		free int // attempts of each call
	}{"429": {busy, 1}, "503": {unavailable, 2}, "no response": {cut, 2}} {
		synctest.Test(t, func(t *testing.T) {
			db, s := scripted(t, 3, nil, c.step)
			failed := putAtOnce(t, db, calls)
			if paid := len(s.seen) - c.free*calls; failed != calls || paid < retryTokensMax || paid > budget {
				t.Errorf("%s: %d calls failed after %d requests", name, failed, len(s.seen))
			}
		})
	}
}

// Calls that wait for a token all succeed once the cluster serves again, and do not return together.
func TestCallsOutlastAnEmptyBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const calls = 500
		began := time.Now()
		db, s := scripted(t, 3, nil, func(r *http.Request) (*http.Response, error) {
			if time.Since(began) < 4*time.Second {
				return busy(r)
			}
			time.Sleep(5 * time.Millisecond)
			return okPut(r)
		})
		if failed := putAtOnce(t, db, calls); failed > 0 {
			t.Errorf("%d calls failed", failed)
		}
		moments := map[time.Duration]bool{}
		for _, a := range s.seen[calls : calls+retryTokensMax] {
			moments[a.at.Sub(began)] = true
			if a.at.Sub(began) < time.Second {
				t.Errorf("a retry came after %s", a.at.Sub(began))
			}
		}
		if len(moments) < retryTokensMax/2 {
			t.Errorf("the first retries came together: %v", moments)
		}
	})
}

// The calls of a request that was refused for load must not turn into a request each at once.
func TestCombinedCallsObeyRetryAfter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db, s := scripted(t, 1, nil, busy)
		var puts lane[PutResult]
		var gets lane[Item]
		var all sync.WaitGroup
		deadline := time.Now().Add(1900 * time.Millisecond)
		puts.latest, gets.latest = openGroup[PutResult](), openGroup[Item]()
		for _, key := range []string{"a", "b", "c"} {
			all.Go(func() {
				m := &member[PutResult]{key: key, write: []byte("1"), deadline: deadline}
				alone := func(ctx context.Context) (PutResult, error) { return db.put(ctx, key, nil, PutOptions{}) }
				if _, err := puts.call(t.Context(), m, db.sendPuts, alone); !isOverloaded(err) {
					t.Error(err)
				}
			})
			all.Go(func() {
				alone := func(ctx context.Context) (Item, error) { return db.get(ctx, key, ReadOptions{}) }
				if _, err := gets.call(t.Context(), &member[Item]{key: key, deadline: deadline}, db.sendGets, alone); !isOverloaded(err) {
					t.Error(err)
				}
			})
		}
		synctest.Wait()
		puts.run(puts.latest, nil, 0, db.sendPuts)
		gets.run(gets.latest, nil, 0, db.sendGets)
		if all.Wait(); len(s.seen) != 8 || s.seen[2].at.Sub(s.seen[1].at) < time.Second {
			t.Errorf("want two requests, and six a second later: %v", s.seen)
		}
	})
}

func openGroup[R any]() *group[R] {
	return &group[R]{full: make(chan struct{}), done: make(chan struct{}), over: make(chan struct{})}
}

func isOverloaded(err error) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && e.Code == kv.CodeOverloaded
}
