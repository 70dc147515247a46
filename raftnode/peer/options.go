package peer

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"time"

	"github.com/quorate-db/quorate/kv"
)

// Options configure a TCP mesh. Self, ClusterID, Directory and one of Listen and
// Listener are required.
type Options struct {
	Self kv.NodeID
	// ClusterID returns the id of this node's cluster, "" before it has joined one. It is
	// called for every request and must be cheap. Once set, the id never changes.
	ClusterID func() string
	// Advertise is the host:port at which others dial this node; "" = the listener's.
	Advertise string

	// Listen is the address that Start listens on. Listener, if not nil, is used
	// instead, and closed by Close.
	Listen   string
	Listener net.Listener
	// Dial opens connections; nil = plain TCP.
	Dial func(ctx context.Context, address string) (net.Conn, error)
	// Security secures every connection; nil = none is.
	Security Security
	// Directory finds a node's address. It must not block.
	Directory func(kv.NodeID) (address string, ok bool)
	// Admit returns an error to refuse a connection with a member of the cluster; nil = none is
	// refused. It must not block.
	Admit func(PeerInfo) error

	Logger *slog.Logger // nil = no log
	Hooks  Hooks
	Timing Timing // zero fields take their defaults
	Limits Limits // zero fields take their defaults
}

const (
	closeTimeout  = 250 * time.Millisecond // for closing a connection in order
	alarmInterval = 500 * time.Millisecond // minimum time between two alarms about one peer
)

// Timing holds the times of a TCP mesh.
type Timing struct {
	Dial       time.Duration // to open a connection and greet; 2 s
	Handshake  time.Duration // for the dialler's greeting; 5 s
	Ping       time.Duration // between pings on an outgoing connection; 5 s
	Dead       time.Duration // without a byte from the peer, or within one write; 15 s
	Grace      time.Duration // past its deadline, for a handler to answer before the request is forgotten; 1 s
	BackoffMin time.Duration // after the first failed dial; 20 ms
	BackoffMax time.Duration // 1 s
	Renew      time.Duration // an outdated connection works for at least so long, a revoked one for at most twice that; 5 s
}

// Limits bounds what a TCP mesh holds.
type Limits struct {
	QueueBytes int // requests that wait to be written, per connection; 32 MiB. One frame always fits.
	Calls      int // requests without an answer, per outgoing connection; 16384
	Incoming   int // connections accepted, with those that are being replaced; 1024
	Handshakes int // of which still greet; 128
	Unverified int // of which are of nodes not known to be members of the cluster; 128
	// Of one address (of one /64 in IPv6).
	IncomingPerAddress, HandshakesPerAddress int // 512, 64

	InFlight     int // requests unanswered by handlers, per incoming connection; 4096
	AnswersPause int // bytes of answers that wait at which requests are read no further; 32 MiB
	AnswersMax   int // at which the connection is closed; 256 MiB
}

// Hooks observe the mesh, for metrics. Each may be nil, is called without locks held from many
// goroutines, and must be quick.
type Hooks struct {
	// Peer: a handshake with a member of this cluster succeeded.
	Peer func(PeerInfo)
	// Misdialled: a member of a cluster to which this node does not belong has expected another node here.
	Misdialled func(PeerInfo)
	// Sent: a flush wrote so many frames and bytes to a connection of the class. The connection may be
	// locked, so Stats must not be called.
	Sent func(c Class, frames, bytes int)
	// Received: so many frames and bytes arrived.
	Received func(c Class, frames, bytes int)
	// Dialled: a dial with its handshake ended; err nil = connected.
	Dialled func(to kv.NodeID, c Class, took time.Duration, err error)
	// Refused: a handshake was refused, by this end or the other, for a reason
	// such as "other_cluster"; "malformed" and "limit" are refused by this end.
	Refused func(reason string)
	// Closed: an established connection of the class ended.
	Closed func(c Class, incoming bool, reason error)
	// Lost: a connection with a peer for Raft's messages has broken. The next one carries no message
	// before the call has returned.
	Lost func(peer kv.NodeID)
	// RoundTrip: a ping came back.
	RoundTrip func(to kv.NodeID, c Class, took time.Duration)
	// Overloaded: a request was refused because a queue is full.
	Overloaded func(to kv.NodeID, c Class)
}

func (o *Options) setDefaults() {
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.Dial == nil {
		o.Dial = func(ctx context.Context, address string) (net.Conn, error) {
			var d net.Dialer
			return d.DialContext(ctx, "tcp", address)
		}
	}
	t := &o.Timing
	t.Dial = cmp.Or(t.Dial, 2*time.Second)
	t.Handshake = cmp.Or(t.Handshake, 5*time.Second)
	t.Ping = cmp.Or(t.Ping, 5*time.Second)
	t.Dead = cmp.Or(t.Dead, 15*time.Second)
	t.Grace = cmp.Or(t.Grace, time.Second)
	t.BackoffMin = cmp.Or(t.BackoffMin, 20*time.Millisecond)
	t.BackoffMax = cmp.Or(t.BackoffMax, time.Second)
	t.Renew = cmp.Or(t.Renew, 5*time.Second)
	l := &o.Limits
	l.QueueBytes = cmp.Or(l.QueueBytes, 32<<20)
	l.Calls = cmp.Or(l.Calls, 16384)
	l.Incoming = cmp.Or(l.Incoming, 1024)
	l.Handshakes = cmp.Or(l.Handshakes, 128)
	l.Unverified = cmp.Or(l.Unverified, 128)
	l.IncomingPerAddress = cmp.Or(l.IncomingPerAddress, 512)
	l.HandshakesPerAddress = cmp.Or(l.HandshakesPerAddress, 64)
	l.InFlight = cmp.Or(l.InFlight, 4096)
	l.AnswersPause = cmp.Or(l.AnswersPause, 32<<20)
	l.AnswersMax = cmp.Or(l.AnswersMax, 256<<20)
	h := &o.Hooks
	if h.Peer == nil {
		h.Peer = func(PeerInfo) {}
	}
	if h.Sent == nil {
		h.Sent = func(Class, int, int) {}
	}
	if h.Received == nil {
		h.Received = func(Class, int, int) {}
	}
	if h.Dialled == nil {
		h.Dialled = func(kv.NodeID, Class, time.Duration, error) {}
	}
	if h.Refused == nil {
		h.Refused = func(string) {}
	}
	if h.Closed == nil {
		h.Closed = func(Class, bool, error) {}
	}
	if h.Lost == nil {
		h.Lost = func(kv.NodeID) {}
	}
	if h.RoundTrip == nil {
		h.RoundTrip = func(kv.NodeID, Class, time.Duration) {}
	}
	if h.Overloaded == nil {
		h.Overloaded = func(kv.NodeID, Class) {}
	}
}
