package gateway

import (
	"net"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"
)

const paceRate = 1 << 20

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
		first.pace.Add(2 * paceRate)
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
