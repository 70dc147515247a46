package etcdapi

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/peer"

	"github.com/quorate-db/quorate/internal/gateway"
	"github.com/quorate-db/quorate/internal/socket"
	"github.com/quorate-db/quorate/kv"
)

// acceptPause is how long the port waits after a failed accept, such as for lack of descriptors.
const acceptPause = 50 * time.Millisecond

// client is what a connection says about its client. It travels as the connection's remote address,
// which both servers hand to their handlers.
type client struct {
	net.Addr
	place      *gateway.Place
	commonName string // of its certificate; the node asks for one only if it verifies it
	socket     net.Conn
}

// disconnect closes the client's connection.
func (c client) disconnect() {
	if c.socket != nil {
		_ = c.socket.Close()
	}
}

type clientKey struct{}

func clientOf(ctx context.Context) client {
	if c, ok := ctx.Value(clientKey{}).(*client); ok {
		return *c
	}
	if p, ok := peer.FromContext(ctx); ok {
		if c, ok := p.Addr.(*client); ok {
			return *c
		}
	}
	return client{}
}

// conn is a connection that has a place at the gateway.
type conn struct {
	net.Conn
	client  client
	gateway *gateway.Gateway
	peeked  *bufio.Reader // nil once it is empty
}

func (c *conn) RemoteAddr() net.Addr { return &c.client }

// NetConn returns the socket, by which the gateway knows the connection.
func (c *conn) NetConn() net.Conn { return c.Conn }

func (c *conn) Read(p []byte) (int, error) {
	if c.peeked != nil && c.peeked.Buffered() > 0 {
		return c.peeked.Read(p)
	}
	c.peeked = nil
	return c.Conn.Read(p)
}

func (c *conn) Close() error {
	c.gateway.Leave(c.Conn)
	return c.Conn.Close()
}

// accept passes the connections of a listener to the two servers, until it is closed.
func (s *Server) accept(l net.Listener, toGRPC, toHTTP *queue) {
	var greeting sync.WaitGroup
	defer greeting.Wait()
	for g := s.opts.Gateway; ; {
		accepted, err := l.Accept()
		switch {
		case errors.Is(err, net.ErrClosed):
			return
		case err != nil:
			time.Sleep(acceptPause)
		case !g.Admit(accepted):
			_ = accepted.Close()
		default:
			greeting.Go(func() {
				from := client{Addr: accepted.RemoteAddr(), place: g.PlaceOf(accepted), socket: accepted}
				c, onlyGRPC, err := s.greet(&conn{Conn: socket.Direct(accepted), client: from, gateway: g})
				switch {
				case err != nil:
					_ = c.Close()
				case onlyGRPC:
					toGRPC.put(c)
				default:
					toHTTP.put(c)
				}
			})
		}
	}
}

// greet finds out whether a client speaks only HTTP/2, as those of gRPC do.
func (s *Server) greet(c *conn) (_ net.Conn, onlyGRPC bool, err error) {
	ctx, cancel := context.WithTimeout(s.life, kv.RequestTimeoutDefault)
	defer cancel()
	defer context.AfterFunc(ctx, func() { _ = c.Close() })()
	if s.opts.TLS == nil {
		const preface = "PRI"
		c.peeked = bufio.NewReaderSize(c.Conn, len(preface))
		first, err := c.peeked.Peek(len(preface))
		return c, string(first) == preface, err
	}
	secured := tls.Server(c, &tls.Config{GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		onlyGRPC = slices.Contains(hello.SupportedProtos, "h2") && !slices.Contains(hello.SupportedProtos, "http/1.1")
		return s.opts.TLS, s.opts.Gateway.AwaitHandshake(hello)
	}, SessionTicketsDisabled: true})
	err = secured.Handshake()
	if certs := secured.ConnectionState().PeerCertificates; len(certs) > 0 {
		c.client.commonName = certs[0].Subject.CommonName
	}
	return secured, onlyGRPC, err
}

// queue is a listener for connections that were accepted elsewhere.
type queue struct {
	addr   net.Addr
	conns  chan net.Conn
	closed <-chan struct{}
	close  context.CancelFunc
}

func newQueue(ctx context.Context, addr net.Addr) *queue {
	ctx, cancel := context.WithCancel(ctx)
	return &queue{addr, make(chan net.Conn), ctx.Done(), cancel}
}

func (q *queue) put(c net.Conn) {
	select {
	case q.conns <- c:
	case <-q.closed:
		_ = c.Close()
	}
}

func (q *queue) Accept() (net.Conn, error) {
	select {
	case c := <-q.conns:
		return c, nil
	case <-q.closed:
		return nil, net.ErrClosed
	}
}

func (q *queue) Addr() net.Addr { return q.addr }

func (q *queue) Close() error {
	q.close()
	return nil
}
