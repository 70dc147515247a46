package client

import (
	"context"
	"net/http"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate-db/quorate/kv"
)

const (
	// combineFrom is the number of concurrent gets from which they are combined.
	combineFrom = 32
	// combineKeys is the most keys in one request. A node reads so many of one shard in one step.
	combineKeys = 16
	// combineBytes is the average size of values up to which combining pays.
	combineBytes = 4 << 10
	// combineTimeout, plus twice the usual time of a query, is how long one key can delay the others, as
	// by a lock.
	combineTimeout = 250 * time.Millisecond
	// combinePause is how long gets go alone after a request that failed or was large.
	combinePause = time.Second
)

// combiner sends concurrent linearizable gets of one shard as one query. A get joins a group only
// before that is sent, so its result is from a moment within its call. If the query fails, each get
// is sent alone and has its own outcome.
type combiner struct {
	gets        atomic.Int32 // under way
	pausedUntil atomic.Int64 // Unix nanoseconds
	slowest     atomic.Int64 // the time.Duration of slow queries lately: busy nodes need combining most

	mu   sync.Mutex
	open map[*leader]*getGroup // by the shard's entry in a routeTable
}

type getGroup struct {
	keys []string
	done chan struct{} // closed when the rest is set

	items    []*Item // nil if the gets must go alone; an element is nil if its key does not exist
	served   Served
	endpoint string
}

// getCombined reads a key together with others. It reports false if the caller must read it alone.
func (c *Client) getCombined(ctx context.Context, key string) (Item, bool, error) {
	t, now := c.routes.table.Load(), time.Now()
	if t == nil || key == "" || len(key) > kv.KeyBytesMax || ctx.Err() != nil || now.UnixNano() < c.combiner.pausedUntil.Load() {
		return Item{}, false, nil
	}
	if deadline, ok := ctx.Deadline(); ok && deadline.Sub(now) < 4*combineTimeout || c.cfg.Timeout < 4*combineTimeout {
		return Item{}, false, nil // too little time would be left to go alone
	}
	shard := t.entry(key)
	if shard == nil {
		return Item{}, false, nil
	}
	g, i := c.join(shard, key)
	select {
	case <-g.done:
	case <-ctx.Done():
		return Item{}, false, nil
	}
	switch {
	case g.items == nil:
		return Item{}, false, nil
	case g.items[i] == nil:
		return Item{}, true, &Error{Code: kv.CodeNotFound, Status: http.StatusNotFound, Detail: "no such key", Endpoint: g.endpoint, Attempts: 1}
	}
	item := *g.items[i]
	if item.Served = g.served; item.ContentType == "" {
		item.ContentType = "application/octet-stream"
	}
	return item, true, nil
}

// join adds a key to the open group of its shard. The first key does not wait for a timer: its group
// is sent once the goroutines that are ready to run have had their turn.
func (c *Client) join(shard *leader, key string) (*getGroup, int) {
	b := &c.combiner
	b.mu.Lock()
	defer b.mu.Unlock()
	g := b.open[shard]
	if g == nil || len(g.keys) == combineKeys {
		g = &getGroup{keys: make([]string, 0, combineKeys), done: make(chan struct{})}
		b.open[shard] = g
		go func() { // its callers wait for it, and its request has a deadline
			defer close(g.done)
			runtime.Gosched()
			b.mu.Lock()
			if b.open[shard] == g {
				delete(b.open, shard)
			}
			b.mu.Unlock()
			if len(g.keys) > 1 && !c.sendGroup(g) {
				b.pausedUntil.Store(time.Now().Add(combinePause).UnixNano())
			}
		}()
	}
	g.keys = append(g.keys, key)
	return g, len(g.keys) - 1
}

// sendGroup makes one attempt, and reports whether combining should go on.
func (c *Client) sendGroup(g *getGroup) bool {
	req, err := post("/v1/query", true, (&Query{Gets: g.keys}).wire())
	if err != nil {
		return false
	}
	req.key, req.route = g.keys[0], true
	now := time.Now()
	c.measureGiven(now)
	ep, routed := c.choose(&call{req: &req}, now)
	limit := combineTimeout + 2*min(max(ep.rtt(), time.Duration(c.combiner.slowest.Load())), combineTimeout)
	resp, err := c.transport.roundTrip(c.life, ep, &req, schedule{start: now, deadline: now.Add(limit), server: limit})
	if routed {
		c.routes.observe(ep, &req, &resp, err, now)
	}
	if err != nil || !resp.ok() || resp.shard == 0 { // without one shard, the map is out of date
		return false
	}
	ep.works()
	before := c.combiner.slowest.Load()
	c.combiner.slowest.Store(max(int64(time.Since(now)), before-before/64))
	items, err := decodeGets(&resp)
	if err != nil || len(items) != len(g.keys) {
		return false
	}
	g.items, g.served, g.endpoint = items, resp.served(), ep.host
	return len(resp.body) <= len(items)*combineBytes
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
