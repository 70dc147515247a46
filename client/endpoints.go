package client

import (
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

// How long an endpoint that cannot be reached is put aside, doubled with each
// failure.
const (
	asideMin = 100 * time.Millisecond
	asideMax = 5 * time.Second
)

// An endpoint that fails slowly is put aside for a multiple of the time that its failure cost.
const (
	asideSlowFactor = 8
	asideSlowMax    = 10 * time.Second
)

// endpoint is one node as this client reaches it.
type endpoint struct {
	scheme string
	host   string // host:port
	url    string // scheme://host:port

	given bool                  // in Config.Endpoints
	claim atomic.Pointer[claim] // of a given endpoint; nil until it has named a cluster

	// asideUntil is not zero while the endpoint is put aside: Unix nanoseconds
	// from which one request at a time may try it.
	asideUntil atomic.Int64
	failures   atomic.Int32 // in a row
	lost       atomic.Int64 // the time.Duration that the last failure took

	distance  atomic.Int64 // the round trip as a time.Duration; 0 = not known
	measureAt atomic.Int64 // Unix nanoseconds from which it is measured again
	age       atomic.Int64 // the time.Duration between the last measurement and the next

	// Only for a learned endpoint that is verified:
	own    *http.Transport // connects to the node is, and to no other server
	is     identity
	proven atomic.Bool // it has been reached
}

func newEndpoint(scheme, host string) *endpoint {
	return &endpoint{scheme: scheme, host: host, url: scheme + "://" + host}
}

// usable reports whether to send a request to the endpoint. Once its penalty has expired, only
// one caller gets true for as long as the last failure took, so that a dead node does not delay all
// callers at once.
func (e *endpoint) usable(now time.Time) bool {
	until := e.asideUntil.Load()
	if until == 0 {
		return true
	}
	if now.UnixNano() < until {
		return false
	}
	return e.asideUntil.CompareAndSwap(until, now.Add(asideMin+time.Duration(e.lost.Load())).UnixNano())
}

// broken puts the endpoint aside.
func (e *endpoint) broken(now time.Time) { e.failed(now, 0) }

// failed puts the endpoint aside after a failure that took the time lost.
func (e *endpoint) failed(now time.Time, lost time.Duration) {
	n := e.failures.Add(1)
	wait := asideMax
	if n < 7 {
		wait = min(asideMin<<(n-1), asideMax)
	}
	e.lost.Store(int64(min(lost, asideSlowMax)))
	e.asideUntil.Store(now.Add(max(wait, min(lost*asideSlowFactor, asideSlowMax))).UnixNano())
}

// works ends the pause after a failure.
func (e *endpoint) works() {
	if e.asideUntil.Load() != 0 {
		e.failures.Store(0)
		e.asideUntil.Store(0)
	}
}

// endpointSet is the endpoints of a client: those it was given, in turn, and
// those that it learned from the cluster, for routing only.
type endpointSet struct {
	given []*endpoint
	next  atomic.Uint32

	mu      sync.Mutex
	learned map[string]*endpoint // by host:port
}

func newEndpointSet(given []string) (*endpointSet, error) {
	s := &endpointSet{learned: map[string]*endpoint{}}
	for _, text := range given {
		scheme, host, err := parseEndpoint(text)
		if err != nil {
			return nil, err
		}
		e := newEndpoint(scheme, host)
		e.given = true
		s.given = append(s.given, e)
	}
	return s, nil
}

// pick returns the nearest usable endpoints in turn, other than avoid. If none is usable, it returns
// the one that will be usable first; avoid only if it is the only endpoint.
func (s *endpointSet) pick(now time.Time, avoid *endpoint) *endpoint {
	n := uint32(len(s.given))
	if n == 1 {
		return s.given[0]
	}
	first := s.next.Add(1)
	reach := s.reach(avoid)
	near := make([]*endpoint, 0, 16)
	for _, e := range s.given {
		if e != avoid && e.rtt() <= reach && e.asideUntil.Load() <= now.UnixNano() {
			near = append(near, e)
		}
	}
	for i := range near {
		if e := near[(first+uint32(i))%uint32(len(near))]; e.usable(now) {
			return e
		}
	}
	var best *endpoint
	for i := range n {
		e := s.given[(first+i)%n]
		if e != avoid && (best == nil || e.asideUntil.Load() < best.asideUntil.Load()) {
			best = e
		}
	}
	return best
}

// at returns the endpoint for an address learned from the cluster. It keeps at most limit of
// them and returns nil beyond that. With a verifier, a new endpoint connects only to the node is.
func (s *endpointSet) at(host string, limit int, is identity, verifier *transport) *endpoint {
	scheme := "http"
	for _, e := range s.given {
		if e.scheme == "https" {
			scheme = e.scheme
		}
		if e.host == host {
			return e
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.learned[host]
	if e != nil && e.is != is {
		s.drop(e)
		e = nil
	}
	if e == nil && len(s.learned) < limit {
		e = newEndpoint(scheme, host)
		if e.is = is; verifier != nil {
			e.own = verifier.verifying(scheme, is)
		}
		s.learned[host] = e
	}
	return e
}

// forget drops the learned endpoints for which keep returns false.
func (s *endpointSet) forget(keep func(host string) bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for host, e := range s.learned {
		if !keep(host) {
			s.drop(e)
		}
	}
}

func (s *endpointSet) drop(e *endpoint) {
	delete(s.learned, e.host)
	if e.own != nil {
		e.own.CloseIdleConnections()
	}
}
