package client

import (
	"cmp"
	"context"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"
)

const (
	// dialStagger is how long an address may be silent before the next one is tried beside it (RFC 8305).
	dialStagger = 250 * time.Millisecond
	// addressAside is how long new connections avoid an address that has failed.
	addressAside = 30 * time.Second
)

// dialer connects to names that may have the addresses of several nodes. It resolves the name for each
// connection, takes turns among the addresses, and tries those last that have failed.
type dialer struct {
	timeout time.Duration // of a lookup, and of each address
	lookup  func(ctx context.Context, host string) ([]string, error)
	connect func(ctx context.Context, network, address string) (net.Conn, error)

	mu    sync.Mutex
	names map[string]*resolvedName // by host:port
}

// resolvedName is what a dialer knows about one name.
type resolvedName struct {
	asideUntil map[string]time.Time // of each address that the name has, as ip:port
	turn       int
}

func newDialer(timeout time.Duration) *dialer {
	system := &net.Dialer{Timeout: timeout, KeepAlive: 15 * time.Second}
	return &dialer{timeout: timeout, lookup: net.DefaultResolver.LookupHost, connect: system.DialContext, names: map[string]*resolvedName{}}
}

func (d *dialer) dial(ctx context.Context, network, name string) (net.Conn, error) {
	host, port, _ := net.SplitHostPort(name) // net/http has joined them
	if _, err := netip.ParseAddr(host); err == nil || host == "localhost" {
		return d.connect(ctx, network, name)
	}
	short, cancel := context.WithTimeout(ctx, d.timeout)
	defer cancel()
	ips, err := d.lookup(short, host)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: network, Err: err}
	}
	addresses := make([]string, len(ips))
	for i, ip := range ips {
		addresses[i] = net.JoinHostPort(ip, port)
	}
	return d.race(ctx, network, name, d.order(name, addresses))
}

// order records the addresses of a name, and returns them in the order in which to try them.
func (d *dialer) order(name string, addresses []string) []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	old := cmp.Or(d.names[name], &resolvedName{})
	aside := make(map[string]time.Time, len(addresses))
	for _, address := range addresses {
		aside[address] = time.Time{}
		if until := old.asideUntil[address]; time.Now().Before(until) {
			aside[address] = until
		}
	}
	d.names[name] = &resolvedName{asideUntil: aside, turn: old.turn + 1}
	first := old.turn % len(addresses)
	ordered := slices.Concat(addresses[first:], addresses[:first])
	slices.SortStableFunc(ordered, func(a, b string) int { return aside[a].Compare(aside[b]) })
	return ordered
}

// race returns the first connection that one of the addresses accepts.
func (d *dialer) race(ctx context.Context, network, name string, addresses []string) (net.Conn, error) {
	type result struct {
		conn  net.Conn
		err   error
		index int
	}
	var dials sync.WaitGroup
	defer dials.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results, over := make(chan result), make(chan struct{})
	defer close(over)
	for next, failures := 0, 0; ; next++ {
		if index := next; index < len(addresses) {
			dials.Go(func() {
				conn, err := d.connect(ctx, network, addresses[index])
				select {
				case results <- result{conn, err, index}:
				case <-over:
					if err == nil {
						_ = conn.Close()
					}
				}
			})
		}
		select {
		case <-time.After(dialStagger):
		case r := <-results:
			if r.err == nil {
				for _, slower := range addresses[:r.index] {
					d.failed(name, slower)
				}
				return r.conn, nil
			}
			failures++
			if failures == len(addresses) {
				return nil, r.err
			}
		}
	}
}

// failed puts an address of a name aside. It reports whether the dialer has resolved the name, and
// whether the name has an address that is not aside.
func (d *dialer) failed(name, address string) (resolved, others bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	n, now := d.names[name], time.Now()
	if n == nil {
		return false, false
	}
	for known, until := range n.asideUntil {
		if known == address {
			n.asideUntil[known] = now.Add(addressAside)
		} else if until.Before(now) {
			others = true
		}
	}
	return true, others
}

// several reports whether a name had more than one address when it was last resolved.
func (d *dialer) several(name string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	n := d.names[name]
	return n != nil && len(n.asideUntil) > 1
}
