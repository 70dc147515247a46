package gateway

import (
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate-db/quorate/internal/gateway/limit"
	"github.com/quorate-db/quorate/internal/socket"
)

// reserveLife is how long a reserved connection keeps its place when another one needs it.
// The requests that it is for take milliseconds.
const reserveLife = 2 * time.Second

// connections limits the connections of clients, for each address and in all.
//
// Invariants:
//
//  1. Every connection in places counts at its client and, unless it is reserved, in
//     inside; the code that closes a connection removes it.
//  2. The reserve is for the control plane and for probes: a flood of connections may
//     not lock the operator out. Its connections serve one request, never one for keys,
//     and a new one replaces the oldest.
type connections struct {
	limits *Limits
	node   *budgets

	mu      sync.Mutex
	places  map[net.Conn]*Place
	clients map[netip.Prefix]*client
	inside  int
	reserve []*Place // the oldest first

	refused  atomic.Int64
	activity activity
}

// client holds the connections of one address (of one /64 in IPv6) and its share of the node's
// limits.
type client struct {
	network          netip.Prefix
	name             string // of the network, for people
	inside, reserved int    // guarded by connections.mu

	budgets
	lines keyspaceLines
	pace  limit.ByteRate
	sawAt atomic.Int64 // in Unix milliseconds, when activity noted it
}

// Place is the place of one connection among those of its node and its client.
type Place struct {
	client          *client
	conn            net.Conn
	reserved        bool
	since           time.Time
	served          atomic.Bool // its last request for keys was not refused
	waited          atomic.Bool // a request has waited early
	handshakeWaited atomic.Bool

	// Guarded by outboxes.mu.
	outboxes map[*Outbox]struct{} // from NewOutbox, while they hold something
	left     bool
}

// networkOf returns the network whose addresses count as one client.
func networkOf(addr net.Addr) netip.Prefix {
	tcp, ok := addr.(*net.TCPAddr)
	if !ok {
		return netip.Prefix{} // they count as one client
	}
	ip := tcp.AddrPort().Addr().Unmap().WithZone("")
	bits := ip.BitLen()
	if ip.Is6() {
		bits = 64 // a host has all addresses of its /64
	}
	network, err := ip.Prefix(bits)
	if err != nil {
		return netip.Prefix{}
	}
	return network
}

func nameOf(network netip.Prefix) string {
	switch {
	case !network.IsValid():
		return ""
	case network.IsSingleIP():
		return network.Addr().String()
	}
	return network.String()
}

// address returns the client's address, "" for a nil Place.
func (p *Place) address() string {
	if p == nil {
		return ""
	}
	return p.client.name
}

// gone reports whether the client is known to have closed the connection.
func (p *Place) gone() bool { return p != nil && closedByClient(p.conn) }

func closedByClient(conn net.Conn) bool {
	tcp, ok := conn.(*net.TCPConn)
	return ok && socket.ClosedByPeer(tcp)
}

// admit reserves a place for a connection; false if there is none.
func (a *connections) admit(conn net.Conn) bool {
	network := networkOf(conn.RemoteAddr())
	a.mu.Lock()
	defer a.mu.Unlock()
	c := a.clients[network]
	if c == nil {
		c = &client{
			network: network, name: nameOf(network),
			lines: keyspaceLines{places: a.limits.DataPerClient, waiting: WaitingPerClientMax},
			pace:  limit.NewByteRate(a.limits.LargeBytesPerClient),
		}
		c.initClient(a.limits, a.node)
	}
	p := &Place{client: c, conn: conn, since: time.Now()}
	if a.inside >= a.limits.Connections || c.inside >= a.limits.ConnectionsPerClient {
		p.reserved = true
		if !a.makeRoomLocked(p) {
			a.refused.Add(1)
			return false
		}
		c.reserved++
		a.reserve = append(a.reserve, p)
	} else {
		c.inside++
		a.inside++
	}
	if a.places == nil {
		a.places, a.clients = map[net.Conn]*Place{}, map[netip.Prefix]*client{}
	}
	a.places[conn], a.clients[network] = p, c
	return true
}

// makeRoomLocked finds a place in the reserve: a free one, or that of the oldest connection. A
// client may use a quarter of the reserve, and replaces only its own connections.
func (a *connections) makeRoomLocked(p *Place) bool {
	share := max(1, a.limits.ConnectionsReserve/4)
	if p.client.reserved < share && len(a.reserve) < a.limits.ConnectionsReserve {
		return true
	}
	for _, old := range a.reserve {
		if p.client.reserved >= share && old.client != p.client {
			continue
		}
		if p.since.Sub(old.since) < reserveLife {
			return false // and all after it are younger
		}
		_ = old.conn.Close()
		a.removeLocked(old)
		return true
	}
	return false
}

// leave removes a connection. It does nothing if the connection has no place.
func (a *connections) leave(conn net.Conn) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if p := a.places[socketOf(conn)]; p != nil {
		a.removeLocked(p)
	}
}

func (a *connections) removeLocked(p *Place) {
	delete(a.places, p.conn)
	if p.reserved {
		p.client.reserved--
		a.reserve = slices.DeleteFunc(a.reserve, func(other *Place) bool { return other == p })
	} else {
		p.client.inside--
		a.inside--
	}
	if p.client.inside+p.client.reserved == 0 {
		a.forgetLocked(p.client)
	}
}

// forgetLocked forgets a client without connections once its pace allows: otherwise it
// would reset its limit with a new connection.
func (a *connections) forgetLocked(c *client) {
	owes := time.Duration(0)
	if c.pace.Limited() {
		owes = c.pace.Owes(time.Now())
	}
	if owes == 0 {
		delete(a.clients, c.network)
		return
	}
	time.AfterFunc(owes, func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		if c.inside+c.reserved == 0 && a.clients[c.network] == c {
			a.forgetLocked(c)
		}
	})
}

// Admit finds a place for a connection, and reports whether there is one. If so, the edge must call
// Leave. The gateway may close a connection of the reserve to make room for another one.
func (g *Gateway) Admit(conn net.Conn) bool { return g.connections.admit(conn) }

// Leave frees the place of a connection, if it has one.
func (g *Gateway) Leave(conn net.Conn) {
	g.outboxes.leave(g.PlaceOf(conn))
	g.connections.leave(conn)
}

// PlaceOf returns the place of a connection, nil if it has none. Like Leave, it sees through wrappers
// with a method NetConn, such as that of TLS.
func (g *Gateway) PlaceOf(conn net.Conn) *Place {
	a := &g.connections
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.places[socketOf(conn)]
}

// socketOf returns the accepted connection inside of its wrappers.
func socketOf(conn net.Conn) net.Conn {
	for {
		outer, ok := conn.(interface{ NetConn() net.Conn })
		if !ok {
			return conn
		}
		conn = outer.NetConn()
	}
}
