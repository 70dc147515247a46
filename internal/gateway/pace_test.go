package gateway

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

const paceRate = 1 << 20

// TestPace: the first request does not wait, however much it takes; others wait until
// that is paid, one after the other, and go on when some of it is given back.
func TestPace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, begin := newPace(paceRate), time.Now()
		after := func(want time.Duration, bytes int64) {
			t.Helper()
			if err := p.enter(t.Context(), bytes); err != nil {
				t.Fatal(err)
			}
			if got := time.Since(begin).Round(time.Millisecond); got != want {
				t.Errorf("%d bytes were taken after %s, want %s", bytes, got, want)
			}
		}
		after(0, 1)
		after(0, paceCredit+2*paceRate-1)
		if c := p.credit(time.Now()); c != 0 {
			t.Errorf("credit %d in debt", c)
		}
		after(2*time.Second, 3*paceRate)
		time.Sleep(time.Second)
		go func() { time.Sleep(time.Second); p.add(-paceRate) }()
		after(4*time.Second, paceRate) // it would have been after 5
		time.Sleep(time.Hour)
		begin = time.Now()
		after(0, paceCredit) // an hour without saves no more than the credit

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		p.add(5 * paceRate)
		before := p.owes(time.Now())
		if err := p.enter(ctx, paceRate); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a request that cannot wait: %v", err)
		}
		if owes := p.owes(time.Now()); owes != before-time.Second {
			t.Errorf("a request that was refused took bytes: owes %s", owes)
		}
	})
}

// TestPaceInOrder: waiting requests continue in order of arrival, at the configured rate.
func TestPaceInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, begin := newPace(paceRate), time.Now()
		p.add(paceCredit)
		var mu sync.Mutex
		var order []int
		var wg sync.WaitGroup
		for i := range 10 {
			wg.Go(func() {
				if err := p.enter(t.Context(), paceRate); err != nil {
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

// TestPaceSurvivesConnections: a client that reconnects keeps its debt, and is forgotten when
// the debt is paid.
func TestPaceSurvivesConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := Limits{LargeBytesPerClient: paceRate}
		l.setDefaults()
		d := &connections{node: new(budgets), limits: &l}
		come := func() (*fakeConn, *client) {
			conn := &fakeConn{addr: &net.TCPAddr{IP: net.IPv4(10, 0, 0, 1), Port: 1}}
			if !d.admit(conn) {
				t.Fatal("refused")
			}
			return conn, d.places[conn].client
		}
		conn, first := come()
		first.pace.add(2 * paceRate)
		d.leave(conn)
		time.Sleep(time.Second)
		conn, second := come()
		if second != first {
			t.Error("a new connection is a new client")
		}
		d.leave(conn)
		time.Sleep(time.Second + time.Millisecond)
		synctest.Wait()
		d.mu.Lock()
		defer d.mu.Unlock()
		if len(d.clients) != 0 {
			t.Errorf("%d clients are kept that have paid", len(d.clients))
		}
	})
}

// TestRivals: a client is alone until another has come, and again some time after.
func TestRivals(t *testing.T) {
	client := func(network string) *client { return &client{network: netip.MustParsePrefix(network)} }
	a, b, again := client("10.0.0.1/32"), client("10.0.0.2/32"), client("10.0.0.1/32")
	var v activity
	now := time.Unix(1, 0)
	want := func(forA, forB bool) {
		t.Helper()
		if v.alone(a, now) != forA || v.alone(b, now) != forB {
			t.Errorf("at %s: alone %t %t, want %t %t", now, v.alone(a, now), v.alone(b, now), forA, forB)
		}
	}
	want(true, true)
	v.note(a, now)
	v.note(again, now) // after it was forgotten
	want(true, false)
	now = now.Add(time.Second)
	v.note(b, now)
	want(false, false)
	now = now.Add(time.Second + activityEvery)
	v.note(b, now)
	want(false, true) // b's own last request does not count, and a's is long ago
	now = now.Add(activityKept + time.Millisecond)
	want(true, true)
}

// TestLargeKeys: a key is remembered while its value is large, and no other is taken for it.
func TestLargeKeys(t *testing.T) {
	var l largeKeys
	a, b := []byte("a"), []byte("b")
	l.note(a, paceFree)
	if n := l.size(a); n != 0 {
		t.Errorf("a small one: %d", n)
	}
	l.note(a, 4<<20)
	if l.size(a) != 4<<20 || l.size(b) != 0 {
		t.Errorf("%d %d", l.size(a), l.size(b))
	}
	l.note(b, 1)
	if l.size(a) != 4<<20 {
		t.Error("another small key pushed it out")
	}
	l.note(a, 1)
	if n := l.size(a); n != 0 {
		t.Errorf("it is small now: %d", n)
	}
}
