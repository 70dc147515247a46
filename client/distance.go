package client

import (
	"context"
	"errors"
	"time"
)

const (
	// distanceAgeMax is how long a measured round trip is used, and distanceRetry how long a failure.
	distanceAgeMax = 30 * time.Second
	distanceRetry  = time.Second
	// distanceAgeMin is how soon a node that seems to have moved away is measured again.
	distanceAgeMin = 50 * time.Millisecond
	// distanceSamples is the number of requests in one measurement. The fastest counts.
	distanceSamples = 3
	// distanceTimeout bounds one of them. It is also the distance of a node that has not answered.
	distanceTimeout = 3 * time.Second
	// nearSlack keeps the nodes of one region equally near.
	nearSlack = 10 * time.Millisecond
	// measureAfter is the number of calls before the first measurement. A program that makes no more
	// would gain nothing.
	measureAfter = 2
)

// rtt returns the round trip to the endpoint, zero if it is not known.
func (e *endpoint) rtt() time.Duration { return time.Duration(e.distance.Load()) }

// reach returns the longest round trip that is as near as the nearest given endpoint that works.
func (s *endpointSet) reach(avoid *endpoint) time.Duration {
	best := distanceTimeout
	for _, e := range s.given {
		if d := e.rtt(); d > 0 && e != avoid && e.asideUntil.Load() == 0 {
			best = min(best, d)
		}
	}
	return best + max(best/2, nearSlack)
}

// measureGiven keeps the distances of the given endpoints current, if there is a choice of nodes.
func (c *Client) measureGiven(now time.Time) {
	if len(c.endpoints.given) == 1 && (c.routes == nil || c.routes.table.Load() == nil) {
		return
	}
	for _, e := range c.endpoints.given {
		c.measureSoon(e, now)
	}
}

// measureSoon measures the distance of an endpoint in the background, if that is due.
func (c *Client) measureSoon(e *endpoint, now time.Time) {
	due := e.measureAt.Load()
	if now.UnixNano() < due || !e.measureAt.CompareAndSwap(due, now.Add(distanceAgeMax).UnixNano()) {
		return
	}
	if due == 0 {
		e.distance.Store(int64(distanceTimeout)) // the first node that answers is the nearest
	}
	c.background(func() { c.measure(e) })
}

// measure accepts any response, also a refusal by a proxy.
func (c *Client) measure(e *endpoint) {
	best, before := distanceTimeout, e.rtt()
	for range distanceSamples {
		began := time.Now()
		if _, err := c.ping(e); err != nil {
			if !errors.Is(err, context.DeadlineExceeded) {
				e.distance.CompareAndSwap(int64(distanceTimeout), 0) // it is down, which says nothing about distance
			}
			if e.own == nil || e.proven.Load() { // an address that never worked is rarely tried
				e.measureAt.Store(time.Now().Add(distanceRetry).UnixNano())
			}
			return
		}
		best = min(best, max(time.Since(began), 1))
		if old := e.rtt(); old == 0 || best < old {
			e.distance.Store(int64(best))
		}
		if e.own != nil {
			e.proven.Store(true)
			e.works()
		}
	}
	// A busy moment must not drive the client away: the distance grows by half of the difference.
	e.distance.Store(int64(best+e.rtt()) / 2)
	e.measureAt.Store(time.Now().Add(e.nextAge(before)).UnixNano())
}

// nextAge returns how long to use the distance that was just measured. A busy node seems far away, and
// its share of the requests would go to the others. So a long round trip has to be confirmed: soon at
// first, and then less and less often.
func (e *endpoint) nextAge(before time.Duration) time.Duration {
	age := min(max(2*time.Duration(e.age.Load()), distanceAgeMin), distanceAgeMax)
	switch d := e.rtt(); {
	case d <= nearSlack:
		age = distanceAgeMax
	case d > before+before/4:
		age = distanceAgeMin
	}
	e.age.Store(int64(age))
	return age
}

// background runs fn in a goroutine that Close waits for. It reports false if the client is closed.
func (c *Client) background(fn func()) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed.Load() {
		return false
	}
	c.tasks.Go(fn)
	return true
}
