package client

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate-db/quorate/kv"
)

const (
	// headerExpectCluster makes a node of another cluster refuse the request.
	headerExpectCluster = "Quorate-Expect-Cluster"

	// surveySlack is how much slower than twice the fastest endpoint another one may be, and still
	// be waited for. Later responses count too, but calls do not wait for them.
	surveySlack = 300 * time.Millisecond
	// surveyApart is the least time between surveys while the endpoints disagree.
	surveyApart = time.Second
	// adoptApart is the least time between two changes of the client's cluster. An address that changes
	// its cluster more often is a load balancer in front of several.
	adoptApart = time.Minute
)

// clusterGuard keeps a client within one cluster (invariant 5). It knows which cluster each given
// endpoint has named last.
type clusterGuard struct {
	verdict atomic.Pointer[clusterVerdict] // never nil

	mu        sync.Mutex
	surveying chan struct{} // nil if no survey is under way; closed at its end
	surveyed  time.Time     // when the last one ended
	adopted   time.Time     // when the client last changed its cluster
}

// clusterVerdict is immutable.
type clusterVerdict struct {
	cluster   string // the client's; "" = not known
	unasked   bool   // there are several endpoints, and none has responded to a survey
	conflict  string // why no request may be sent; "" = none
	retryable bool   // the conflict may end without an operator's help
}

// claim is what an endpoint has said about its cluster.
type claim struct {
	cluster string
	silent  bool // it has named none in the last survey
}

// address sets the token of a request and the cluster that it is meant for. If the endpoints have to be
// asked for their clusters first, it waits for that up to limit. With 0 it begins no first survey.
func (c *Client) address(ctx context.Context, req *request, limit time.Duration) *Error {
	req.bearer = c.transport.tokens.current()
	if req.pinned != nil {
		return nil
	}
	v := c.guard.verdict.Load()
	if v.unasked && limit > 0 || v.conflict != "" {
		if done := c.surveyIfDue(); done != nil {
			timer := time.NewTimer(limit)
			defer timer.Stop()
			select {
			case <-done:
			case <-timer.C:
			case <-ctx.Done():
			case <-c.life.Done():
			}
		}
		v = c.guard.verdict.Load()
	}
	if v.conflict == "" {
		req.cluster = v.cluster
		return nil
	}
	e := c.refusal(req, kv.CodeWrongCluster, v.conflict, nil)
	e.Retryable = v.retryable
	return e
}

// misaddressed reports whether a node has refused a request for a reason that a new call of address may
// remove: the token was renewed, or the node belongs to another cluster.
func (c *Client) misaddressed(req *request, ep *endpoint, e *Error) bool {
	if e.Code == kv.CodeWrongCluster && !ep.given {
		ep.broken(time.Now())
	}
	return e.Code == kv.CodeWrongCluster || e.Code == kv.CodeUnauthenticated && c.transport.tokens.renewed(req.bearer)
}

// surveyIfDue returns the end of the survey that is under way or due, nil if there is none.
func (c *Client) surveyIfDue() <-chan struct{} {
	g := &c.guard
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.surveying == nil && time.Since(g.surveyed) >= surveyApart {
		g.surveying = make(chan struct{})
		c.background(c.survey)
	}
	return g.surveying
}

// survey asks all given endpoints for their cluster.
func (c *Client) survey() {
	began, ended := time.Now(), make(chan bool, len(c.endpoints.given))
	var pings sync.WaitGroup
	defer pings.Wait()
	for _, ep := range c.endpoints.given {
		pings.Go(func() {
			resp, err := c.ping(ep)
			if known := ep.claim.Load(); resp.cluster == "" && known != nil {
				c.noteClaim(ep, claim{cluster: known.cluster, silent: true})
			}
			ended <- err == nil
		})
	}
	var enough <-chan time.Time
	for left := len(c.endpoints.given); left > 0; left-- {
		select {
		case answered := <-ended:
			if answered && enough == nil {
				enough = time.After(time.Since(began) + surveySlack)
			}
		case <-enough:
			left = 0
		}
	}
	g := &c.guard
	g.mu.Lock()
	defer g.mu.Unlock()
	v := *g.verdict.Load()
	v.unasked = v.unasked && enough == nil
	g.verdict.Store(&v)
	close(g.surveying)
	g.surveying, g.surveyed = nil, time.Now()
}

// ping sends the cheapest request to an endpoint, without a token.
func (c *Client) ping(ep *endpoint) (response, error) {
	req, now := request{method: http.MethodGet, target: "/livez", read: true}, time.Now()
	return c.roundTrip(c.life, ep, &req, schedule{start: now, deadline: now.Add(distanceTimeout), server: distanceTimeout})
}

// roundTrip makes one attempt, and notes which cluster has responded.
func (c *Client) roundTrip(ctx context.Context, ep *endpoint, req *request, at schedule) (response, error) {
	resp, err := c.transport.roundTrip(ctx, ep, req, at)
	c.noteClaim(ep, claim{cluster: resp.cluster})
	return resp, err
}

// noteClaim records what a given endpoint has said, and judges all of them again if that is news.
func (c *Client) noteClaim(ep *endpoint, said claim) {
	if known := ep.claim.Load(); said.cluster == "" || !ep.given || known != nil && *known == said && c.guard.verdict.Load().conflict == "" {
		return
	}
	g := &c.guard
	g.mu.Lock()
	defer g.mu.Unlock()
	ep.claim.Store(new(said))
	old := g.verdict.Load()
	v := g.decide(*old, c.endpoints.given)
	if v.conflict != "" && old.conflict == "" {
		g.surveyed = time.Time{} // the claims of the other endpoints may be old
	}
	g.verdict.Store(&v)
}

// decide returns the verdict that follows from the endpoints' claims. A cluster that was restored or
// recovered has the old addresses and a new id. The client moves to it once no endpoint is left in the old one.
func (g *clusterGuard) decide(old clusterVerdict, endpoints []*endpoint) clusterVerdict {
	v := clusterVerdict{cluster: old.cluster, unasked: old.unasked}
	var named string
	var first, missing *endpoint
	for _, ep := range endpoints {
		switch said := ep.claim.Load(); {
		case said == nil:
		case said.silent:
			if said.cluster == v.cluster {
				missing = ep
			}
		case first == nil:
			first, named = ep, said.cluster
		case said.cluster != named:
			v.conflict = fmt.Sprintf("the endpoints %s and %s belong to different clusters, %q and %q", first.host, ep.host, named, said.cluster)
			return v
		}
	}
	switch {
	case first == nil || named == v.cluster:
	case v.cluster == "":
		v.cluster = named
	case missing != nil:
		v.conflict = fmt.Sprintf("the endpoint %s belongs to cluster %q, but %s, which does not respond, belongs to %q", first.host, named, missing.host, v.cluster)
		v.retryable = true
	case time.Since(g.adopted) < adoptApart:
		v.conflict = fmt.Sprintf("the endpoint %s leads to different clusters, %q and %q", first.host, v.cluster, named)
	default:
		v.cluster, g.adopted = named, time.Now()
	}
	return v
}
