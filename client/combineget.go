package client

import (
	"context"
	"net/http"
	"time"

	"github.com/quorate-db/quorate/kv"
)

// combineGetBytes is the average size of values up to which combining gets pays.
const combineGetBytes = 4 << 10

// getCombined is a linearizable Get that may share a query with others.
func (c *Client) getCombined(ctx context.Context, key string) (Item, error) {
	alone := func(ctx context.Context) (Item, error) { return c.get(ctx, key, ReadOptions{}) }
	lanes, deadline := c.lanesFor(ctx, key)
	if lanes == nil {
		return by(ctx, deadline, alone)
	}
	return lanes.gets.call(ctx, &member[Item]{key: key, deadline: deadline}, c.sendGets, alone)
}

// sendGets makes one attempt. The node's time limit is how long one key can delay the others, as by a
// lock. That grows with the usual time of a query. The client waits as long as for a single get.
func (c *Client) sendGets(members []*member[Item], usual time.Duration) bool {
	keys := make([]string, len(members))
	for i, m := range members {
		keys[i] = m.key
	}
	req, err := post("/v1/query", true, (&Query{Gets: keys}).wire())
	if err != nil {
		return false
	}
	req.key, req.route = keys[0], true
	if c.address(c.life, &req, 0) != nil {
		return false
	}
	now := time.Now()
	c.measureGiven(now)
	ep, routed := c.choose(&call{req: &req}, now)
	wait := min(earliest(members).Sub(now)*2/5, routedAttemptMax)
	limit := min(2*combineDelay+2*max(ep.rtt(), usual), wait*9/10)
	resp, err := c.roundTrip(context.Background(), ep, &req, schedule{start: now, deadline: now.Add(wait), server: limit})
	if routed {
		c.routes.observe(ep, &req, &resp, err, now)
	}
	switch took := time.Since(now); {
	case err != nil:
		ep.failed(now.Add(took), took)
		return took >= wait
	case !resp.ok():
		e := decodeProblem(resp.status, resp.body, true)
		e.RetryAfter, e.Endpoint, e.RequestID = resp.retryAfter, ep.host, resp.requestID
		return overloaded(members, e) || took >= limit/2 && e.Code == kv.CodeTimeout
	case resp.shard == 0: // without one shard, the map is out of date
		return false
	}
	ep.works()
	items, err := decodeGets(&resp)
	if err != nil || len(items) != len(keys) {
		return false
	}
	for i, m := range members {
		if m.answered = true; items[i] == nil {
			m.err = &Error{Code: kv.CodeNotFound, Status: http.StatusNotFound, Detail: "no such key", Endpoint: ep.host, Attempts: 1}
			continue
		}
		m.result = *items[i]
		if m.result.Served = resp.served(); m.result.ContentType == "" {
			m.result.ContentType = "application/octet-stream"
		}
	}
	return len(resp.body) <= len(items)*combineGetBytes
}

// decodeGets reads the response to a query without ranges.
func decodeGets(resp *response) ([]*Item, error) {
	p, items := plainJSON{rest: resp.body}, make([]*Item, 0, combineKeys)
	for p.want(`{"gets":[`); p.skip("{"); p.skip(",") {
		found := p.skip(`"found":true,`)
		if !found {
			p.want(`"found":false,`)
		}
		if item := p.item(); found {
			items = append(items, &item)
		} else {
			items = append(items, nil)
		}
	}
	if p.want(`],"ranges":[]}`); !p.bad {
		return items, nil
	}
	var body struct {
		Gets []wireGet `json:"gets"`
	}
	err := decodeBody(resp, &body)
	return getsOf(body.Gets), err
}
