package client

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// addressedConn pretends to lead to another address.
type addressedConn struct {
	net.Conn
	remote string
}

func (c addressedConn) RemoteAddr() net.Addr {
	return net.TCPAddrFromAddrPort(netip.MustParseAddrPort(c.remote))
}

func TestNameWithOneBadAddress(t *testing.T) {
	for name, bad := range map[string]http.HandlerFunc{
		"off":     nil,
		"paused":  func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() },
		"cut off": func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) },
	} {
		t.Run(name, func(t *testing.T) {
			first, second := httptest.NewServer(bad), httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
			defer first.Close()
			defer second.Close()
			c, _ := scripted(t, 1, func(cfg *Config) {
				cfg.Transport, cfg.Timeout, cfg.Retry.AttemptTimeout = nil, time.Minute, time.Second
			})
			c.transport.dialer.lookup = func(context.Context, string) ([]string, error) { return []string{"127.0.0.2", "127.0.0.3"}, nil }
			c.transport.dialer.connect = func(ctx context.Context, network, address string) (net.Conn, error) {
				server := map[string]*httptest.Server{"127.0.0.2:1": first, "127.0.0.3:1": second}[address]
				if server == first && bad == nil {
					<-ctx.Done()
					return nil, ctx.Err()
				}
				conn, err := net.Dial(network, server.Listener.Addr().String())
				return addressedConn{conn, address}, err
			}
			if err := get(t, c); err != nil {
				t.Fatal(err)
			}
			for range 2 {
				if got := c.transport.dialer.order("n0:1", []string{"127.0.0.2:1", "127.0.0.4:1"}); got[0] != "127.0.0.4:1" {
					t.Errorf("a new address comes after the failed one: %v", got)
				}
			}
		})
	}
}

func TestCallsQueueForConnections(t *testing.T) {
	var running atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		defer running.Add(-1)
		if running.Add(1) > 2 {
			t.Error("more calls than turns")
		}
		time.Sleep(time.Millisecond)
	}))
	defer server.Close()
	c, _ := scripted(t, 0, func(cfg *Config) {
		*cfg = Config{Endpoints: []string{server.URL}, EndpointsOnly: true, Timeout: time.Minute}
	})
	c.turns = make(turns, 2)
	var calls sync.WaitGroup
	for range 50 {
		calls.Go(func() {
			if err := get(t, c); err != nil {
				t.Error(err)
			}
		})
	}
	calls.Wait()
}
