package client

import (
	"context"
	"net"
	"net/http/httptrace"
	"sync/atomic"
	"time"
)

const (
	// callsPerEndpoint bounds the calls that a client sends at once, unless Config.IdleConnsPerEndpoint is
	// greater. Each needs a connection, and a node limits those of one address.
	callsPerEndpoint = 512
	// reconnectApart keeps a lasting failure from closing the idle connections all the time.
	reconnectApart = time.Second
)

// connUse records the connections that one attempt has used.
type connUse struct {
	count atomic.Int32
	last  atomic.Value // the net.Addr of the server
}

// connUseKey is the key of a context's *connUse.
type connUseKey struct{}

func (t *transport) trace(ctx context.Context, use *connUse) context.Context {
	ctx = context.WithValue(ctx, connUseKey{}, use)
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(info httptrace.GotConnInfo) {
		use.count.Add(1)
		if t.own != nil {
			use.last.Store(info.Conn.RemoteAddr())
		}
	}})
}

// dial records the address at once, because a paused node accepts connections but ends no TLS handshake.
func (t *transport) dial(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := t.dialer.dial(ctx, network, address)
	if use, traced := ctx.Value(connUseKey{}).(*connUse); traced && err == nil {
		use.last.CompareAndSwap(nil, conn.RemoteAddr())
	}
	return conn, err
}

// reconnect makes the next attempts use new connections where that may help, after a node was silent or
// could not serve a request. A NAT that has forgotten one idle connection has forgotten the others too,
// and a name may have a better address.
func (t *transport) reconnect(ep *endpoint, use *connUse, silent bool) {
	address, connected := use.last.Load().(net.Addr)
	if !connected {
		return
	}
	named, others := t.dialer.failed(ep.host, address.String())
	if !silent && !named {
		return
	}
	if ep.own != nil {
		ep.own.CloseIdleConnections()
	}
	if last := t.reconnected.Load(); others || last == nil || time.Since(*last) >= reconnectApart {
		t.reconnected.Store(new(time.Now()))
		t.closeIdle()
	}
}

// turns has an element for each call that may use a connection.
type turns chan struct{}

// take waits for a turn until the deadline, or until ctx or life ends.
func (t turns) take(ctx, life context.Context, deadline time.Time) error {
	select {
	case t <- struct{}{}:
		return nil
	default:
	}
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	select {
	case t <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-life.Done():
		return errClosed
	}
}

func (t turns) release() { <-t }
