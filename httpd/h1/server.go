// Package h1 serves HTTP. Plain requests for chosen paths over HTTP/1.1 are parsed
// and answered by this package, everything else by net/http.
//
// net/http spends more on such a request than the rest of a node on answering a read: it
// reads the connection in the background while the handler runs, sets three deadlines,
// and allocates what the next request needs again. Here a request that has arrived whole
// is parsed in place, handled by the same handler, and answered with one write. This
// package parses only what it can be sure of; net/http defines what is right, and a test
// compares the answers of the two.
package h1

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate-db/quorate/internal/socket"
	"github.com/quorate-db/quorate/internal/task"
)

// Options say how a Server differs from its http.Server.
type Options struct {
	Prefix string      // of the paths that this package serves by itself
	TLS    *tls.Config // nil: none. For HTTP/2 it has to offer "h2"
	Logger *slog.Logger

	// Also reports whether this package serves a request outside of Prefix. Its handler must not
	// stream the response. Optional.
	Also func(*http.Request) bool

	// CloseGrace is how long a request goes on although its client has closed the connection.
	// The client may have closed its sending half alone and still read the answer.
	CloseGrace time.Duration

	// Admit reports whether a new connection may be served; it closes one that may not.
	Admit func(net.Conn) bool
}

// Server serves connections. Handler, timeouts, ConnContext and ConnState are those of
// the http.Server that it was made with; ConnState is called only for connections that have ended.
type Server struct {
	opts    Options
	http    *http.Server
	handler http.Handler
	closing atomic.Bool // answers end their connection
	shut    atomic.Bool // idle connections are closed
	leave   leave

	mu    sync.Mutex
	conns map[*conn]struct{}
	wg    sync.WaitGroup // counted up under mu, while not shut
}

// New returns a Server. The http.Server belongs to it from now on.
func New(rest *http.Server, opts Options) *Server {
	s := &Server{opts: opts, http: rest, handler: rest.Handler, conns: map[*conn]struct{}{}}
	rest.Handler = http.HandlerFunc(s.serveRest)
	s.leave.init(rest)
	return s
}

// Serve serves the connections of a listener until Shutdown, then returns nil. It may be
// called for several listeners.
func (s *Server) Serve(l net.Listener) error {
	rest := newHandoff(l)
	served := make(chan struct{})
	go func() {
		defer close(served)
		_ = s.http.Serve(rest) // until rest is closed, which Shutdown does too
	}()
	s.leave.add(l)
	err := s.accept(l, rest)
	if err == nil {
		_ = l.Close()
		<-s.leave.over // until then, connections may still be given to net/http
	}
	_ = rest.Close()
	<-served
	return err
}

// Shutdown closes the listeners and returns when all requests were answered. For lingerMax
// clients may still send on connections that they have kept; the answer ends the
// connection. When ctx ends it closes the remaining connections and returns an error.
func (s *Server) Shutdown(ctx context.Context) error {
	s.closing.Store(true)
	s.leave.refuse()
	s.leave.linger(ctx)
	s.closeIdle()
	own := make(chan error, 1)
	go func() { own <- s.wait(ctx) }()
	err := s.http.Shutdown(ctx) // closes the listeners
	if err = errors.Join(err, <-own); err != nil {
		err = errors.Join(err, s.http.Close())
	}
	return err
}

// closeIdle closes idle connections; the others end with their answer.
func (s *Server) closeIdle() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.shut.Store(true)
	for c := range s.conns {
		if c.state.CompareAndSwap(stateIdle, stateClosed) {
			_ = c.nc.Close()
		}
	}
}

// wait waits for the connections that this package serves. When ctx ends it closes them
// and returns the context's error.
func (s *Server) wait(ctx context.Context) error {
	done := make(chan struct{})
	go func() { s.wg.Wait(); close(done) }()
	select {
	case <-done:
		return nil
	case <-ctx.Done():
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.conns {
		c.cancel()
		_ = c.nc.Close()
	}
	return ctx.Err()
}

// acceptPauseMax bounds the pause after a temporary error, such as a lack of file
// descriptors.
const acceptPauseMax = time.Second

// acceptsPerTurn bounds the new connections that wait for a processor ahead of heartbeats. Further ones wait
// in the kernel.
const acceptsPerTurn = 32

// accept accepts connections until the listener is closed.
func (s *Server) accept(l net.Listener, rest *handoff) error {
	backoff := task.Backoff{First: 5 * time.Millisecond, Max: acceptPauseMax}
	for n := 1; ; n++ {
		if n%acceptsPerTurn == 0 {
			runtime.Gosched()
		}
		nc, err := l.Accept()
		var ne net.Error
		switch {
		case err == nil:
			backoff.Reset()
		case s.closing.Load():
			for _, nc := range socket.Backlog(l) {
				s.take(nc, rest)
			}
			return nil
		//lint:ignore SA1019 net/http uses the same method; the errors have no other mark.
		case errors.As(err, &ne) && ne.Temporary():
			pause := backoff.Next()
			s.opts.Logger.Warn("cannot accept a connection", "err", err, "again_in", pause)
			select {
			case <-time.After(pause):
			case <-rest.done:
			}
			continue
		default:
			return fmt.Errorf("accept: %w", err)
		}
		s.take(nc, rest)
	}
}

// take serves a new connection if it is admitted.
func (s *Server) take(nc net.Conn, rest *handoff) {
	if !s.opts.Admit(nc) {
		return
	}
	s.leave.open.Add(1)
	tcp, ok := nc.(*net.TCPConn)
	switch {
	case !ok && s.opts.TLS != nil:
		rest.give(tls.Server(nc, s.opts.TLS))
	case !ok:
		rest.give(nc)
	case !s.start(newConn(s, tcp), rest):
		s.http.ConnState(nc, http.StateClosed)
		_ = nc.Close()
	}
}

// start serves a connection; false after closeIdle.
func (s *Server) start(c *conn, rest *handoff) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.shut.Load() {
		return false
	}
	s.conns[c] = struct{}{}
	s.wg.Go(func() {
		c.serve(rest)
		if !c.given {
			s.http.ConnState(c.nc, http.StateClosed)
		}
		s.mu.Lock()
		delete(s.conns, c)
		s.mu.Unlock()
	})
	return true
}

// serveRest is the handler of net/http, which ends the context of an HTTP/1 request as
// soon as the client has closed its half of the connection: CloseGrace comes first.
func (s *Server) serveRest(w http.ResponseWriter, r *http.Request) {
	if s.closing.Load() {
		w.Header().Set("Connection", "close")
	}
	if r.ProtoMajor != 1 {
		s.handler.ServeHTTP(w, r)
		return
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(r.Context()))
	defer cancel()
	defer context.AfterFunc(r.Context(), func() {
		wait := time.NewTimer(s.opts.CloseGrace)
		defer wait.Stop()
		select {
		case <-wait.C:
			cancel()
		case <-ctx.Done():
		}
	})()
	s.handler.ServeHTTP(w, r.WithContext(ctx))
}
