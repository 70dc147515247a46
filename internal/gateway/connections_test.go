package gateway

import (
	"net"
	"testing"
	"testing/synctest"
	"time"
)

// fakeConn is a connection from an address, which may be closed.
type fakeConn struct {
	net.Conn
	addr   net.Addr
	closed bool
}

func (c *fakeConn) RemoteAddr() net.Addr { return c.addr }

// Close notes it.
func (c *fakeConn) Close() error { c.closed = true; return nil }

func connFrom(ip string) *fakeConn {
	return &fakeConn{addr: &net.TCPAddr{IP: net.ParseIP(ip), Port: 9}}
}

// In the reserve the oldest connection is closed, but only after a while, and one address
// cannot displace others.
func TestReserveGivesWay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := New(Options{Limits: Limits{Connections: 1, ConnectionsPerClient: 1, ConnectionsReserve: 8}})
		mine := []*fakeConn{connFrom("10.0.0.1"), connFrom("10.0.0.1"), connFrom("10.0.0.1")}
		for i, c := range mine {
			if !g.Admit(c) {
				t.Fatalf("connection %d was refused", i)
			}
		}
		other := connFrom("10.0.0.2")
		if !g.Admit(other) {
			t.Fatal("another address was refused")
		}
		if g.Admit(connFrom("10.0.0.1")) {
			t.Fatal("a third in the reserve")
		}
		time.Sleep(reserveLife) // virtual
		if !g.Admit(connFrom("10.0.0.1")) || !mine[1].closed || mine[2].closed || mine[0].closed || other.closed {
			t.Errorf("the oldest of the reserve was to give way: %v %v %v %v", mine[0].closed, mine[1].closed, mine[2].closed, other.closed)
		}
		if f := g.Figures(); f.Connections != 1 || f.Reserved != 3 || f.Refused != 1 {
			t.Errorf("%+v", f)
		}
		g.Leave(mine[1]) // again
		if f := g.Figures(); f.Connections != 1 || f.Reserved != 3 {
			t.Errorf("%+v", f)
		}
	})
}

func TestNetworkOf(t *testing.T) {
	for ip, want := range map[string]string{
		"10.1.2.3": "10.1.2.3/32", "::ffff:10.1.2.3": "10.1.2.3/32", "2001:db8:1:2:3::4": "2001:db8:1:2::/64", "fe80::1": "fe80::/64",
	} {
		if got := networkOf(&net.TCPAddr{IP: net.ParseIP(ip), Zone: ""}); got.String() != want {
			t.Errorf("%s: %s, want %s", ip, got, want)
		}
	}
	if got := networkOf(&net.UnixAddr{Name: "x"}); got.IsValid() {
		t.Errorf("a socket in the file system: %s", got)
	}
}
