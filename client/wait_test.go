package client

import (
	"net/http"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestAttemptsShareOneWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := scripted(t, 1, nil, hang)
		began := time.Now()
		_, err := c.Lock(t.Context(), "k", LockOptions{Wait: 5 * time.Second})
		if took := time.Since(began); err == nil || took > 15*time.Second {
			t.Errorf("%v after %v", err, took)
		}
	})
}

func TestWaiterKeepsItsPlaceThroughALongRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		back := func(r *http.Request) (*http.Response, error) {
			if got, want := r.Header.Get("Quorate-Waited"), formatTimeout(time.Since(began)); got != want {
				t.Errorf("Quorate-Waited is %q, want %q", got, want)
			}
			return okPut(r)
		}
		c, _ := scripted(t, 1, nil, slices.Concat([]step{cut}, slices.Repeat([]step{unreachable}, 25), []step{back})...)
		if _, err := c.Put(t.Context(), "k", nil, PutOptions{IfAbsent: true, Wait: time.Minute}); err != nil {
			t.Error(err)
		}
	})
}

func TestCloseEndsAWaitForALock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, s := scripted(t, 1, nil, hang, okPut)
		time.AfterFunc(time.Second, func() { c.Close() })
		began := time.Now()
		_, err := c.Lock(t.Context(), "k", LockOptions{Wait: time.Hour})
		if err == nil || time.Since(began) != time.Second {
			t.Errorf("%v after %v", err, time.Since(began))
		}
		if len(s.seen) != 3 || s.seen[1].id != s.seen[0].id || s.seen[2].method != http.MethodDelete {
			t.Errorf("the lock was not released: %+v", s.seen)
		}
	})
}
