package h1

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/quorate-db/quorate/internal/socket"
)

const (
	bufferFirst = 4 << 10
	bufferMax   = headBytesMax + 4 + bodyBytesMax
	// partPatience is how long the rest of a request may take to arrive. After that,
	// net/http waits for it, with its own limits.
	partPatience = 100 * time.Millisecond
	// watchEvery is how often the server checks, during a long request, whether its
	// client is still there.
	watchEvery = 250 * time.Millisecond
)

// conn serves plain requests on one connection.
//
// Invariants:
//
//  1. Only requests that request.parse accepts are served here. At the first other byte the
//     connection goes to net/http for good, with every byte that was not answered.
//     So each request is judged by exactly one of the two.
//  2. One request at a time, in order; nothing of a request is kept after it.
//  3. A request that has lasted for Options.CloseGrace ends when its client has closed the
//     connection; over TLS only if the client sends no close_notify, which hides the end.
//  4. Over TLS, HTTP/2 is net/http's from the first byte.
type conn struct {
	s      *Server
	nc     net.Conn        // tcp, or TLS over it
	tcp    *net.TCPConn    // to see whether the client is gone
	secure *tls.Conn       // nc, nil if it is plain; the handshake is serve's
	ctx    context.Context // of all requests; ends when the client is gone
	cancel context.CancelFunc
	watch  *time.Timer // runs while a request does
	state  atomic.Int32

	buf        []byte
	start, end int // the unanswered bytes in buf
	req        request
	res        response
	begun      bool      // a request has arrived in part
	served     bool      // a request was answered, so the connection may be idle for longer
	given      bool      // to net/http
	readBy     time.Time // deadlines as they are set
	writeBy    time.Time
}

// The states of a conn. Only idle ones are closed by rest.
const (
	stateIdle int32 = iota
	stateBusy
	stateClosed
)

func newConn(s *Server, nc *net.TCPConn) *conn {
	c := &conn{s: s, nc: socket.Direct(nc), tcp: nc, buf: make([]byte, bufferFirst)}
	if s.opts.TLS != nil {
		c.secure = tls.Server(c.nc, s.opts.TLS)
		c.nc = c.secure
	}
	c.ctx, c.cancel = context.WithCancel(s.http.ConnContext(context.Background(), nc))
	r := &http.Request{
		Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1, Header: http.Header{}, RemoteAddr: nc.RemoteAddr().String(),
	}
	c.req.http, c.req.prefix, c.req.also = r.WithContext(c.ctx), s.opts.Prefix, s.opts.Also
	c.res.conn = c
	c.watch = time.AfterFunc(time.Hour, c.checkClientGone)
	c.watch.Stop()
	return c
}

// serve answers requests until the connection ends or is handed to net/http.
func (c *conn) serve(rest *handoff) {
	defer c.cancel()
	defer c.watch.Stop()
	if c.secure != nil && !c.handshake(rest) {
		return
	}
	for {
		n, v := c.req.parse(c.buf[c.start:c.end])
		switch v {
		case wholeRequest:
			if !c.respond() {
				_ = c.nc.Close()
				return
			}
			c.start, c.begun, c.served = c.start+n, false, true
		case notPlain:
			c.handOver(rest)
			return
		default:
			if err := c.read(); err == nil {
				continue
			}
			if c.begun { // the rest does not arrive: net/http answers that
				c.handOver(rest)
				return
			}
			_ = c.nc.Close()
			return
		}
	}
}

// read waits for more bytes. Setting a deadline for each request would cost too much, so
// an idle connection ends after once to one and a half times the idle timeout.
func (c *conn) read() error {
	now := time.Now()
	idle := c.s.http.IdleTimeout
	if !c.served {
		idle = c.s.http.ReadHeaderTimeout / 3 * 2 // so that half as much again is all of it
	}
	switch {
	case c.end == c.start:
		c.start, c.end, c.begun = 0, 0, false
		if c.readBy.Sub(now) >= idle {
			break
		}
		c.readBy = now.Add(idle + idle/2)
		if err := c.nc.SetReadDeadline(c.readBy); err != nil {
			return err
		}
	case !c.begun:
		c.begun, c.readBy = true, time.Time{} // to be set again
		if err := c.nc.SetReadDeadline(now.Add(partPatience)); err != nil {
			return err
		}
	}
	if c.end == len(c.buf) {
		c.makeRoom()
	}
	n, err := c.nc.Read(c.buf[c.end:])
	c.end += n
	if n > 0 {
		return nil // the next call returns the error again
	}
	return err
}

// makeRoom moves the unanswered bytes to the front or into a larger buffer. There is room
// then: bytes that fill bufferMax are a whole request or not plain.
func (c *conn) makeRoom() {
	from := c.buf
	if c.start == 0 {
		c.buf = make([]byte, min(2*len(c.buf), bufferMax))
	}
	c.end = copy(c.buf, from[c.start:c.end])
	c.start = 0
}

// respond runs the handler and writes its answer. It returns false if the connection has
// ended.
func (c *conn) respond() (ok bool) {
	if !c.state.CompareAndSwap(stateIdle, stateBusy) {
		return false
	}
	if now, wait := time.Now(), c.s.http.WriteTimeout; c.writeBy.Sub(now) < wait {
		c.writeBy = now.Add(2 * wait)
		if err := c.nc.SetWriteDeadline(c.writeBy); err != nil {
			return false
		}
	}
	c.watch.Reset(c.s.opts.CloseGrace)
	defer func() {
		if v := recover(); v != nil && v != http.ErrAbortHandler {
			panic(v) // the handler lets nothing else through
		} else if v != nil {
			ok = false
		}
	}()
	c.res.reset(c.req.http.Method)
	c.s.handler.ServeHTTP(&c.res, c.req.http)
	c.watch.Stop()
	if !c.res.send(c.nc, c.s.closing.Load()) {
		return false
	}
	c.state.Store(stateIdle)
	return !c.s.shut.Load() // the client was not told that the connection ends, and may use it again
}

// checkClientGone runs during a long request, and cancels it if its client has gone.
func (c *conn) checkClientGone() {
	if c.state.Load() != stateBusy {
		return
	}
	if socket.AtEOF(c.tcp) {
		c.cancel()
		return
	}
	c.watch.Reset(watchEvery)
}

// handOver hands the connection to net/http, with the bytes that were not answered.
func (c *conn) handOver(rest *handoff) {
	if !c.state.CompareAndSwap(stateIdle, stateClosed) || c.nc.SetDeadline(time.Time{}) != nil {
		_ = c.nc.Close()
		return
	}
	// Its requests may last for ever, so the system has to notice a client that has vanished. If that cannot
	// be set, the connection has ended.
	_ = c.tcp.SetKeepAliveConfig(net.KeepAliveConfig{Enable: true})
	c.given = true
	before := c.buf[c.start:c.end]
	switch {
	case c.secure == nil:
		rest.give(&replayed{halfCloser: c.tcp, before: before})
	case len(before) == 0:
		rest.give(c.secure) // net/http has to see it to speak HTTP/2
	default:
		rest.give(&replayed{halfCloser: c.secure, before: before})
	}
}
