package client

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/api"
)

const (
	// routesAgeMax is the age at which the table is fetched again even if
	// nothing seems wrong with it.
	routesAgeMax = 30 * time.Second
	// routesAgeMin keeps a client from asking for the table all the time while
	// leaders move.
	routesAgeMin = 250 * time.Millisecond
	// routesTimeout bounds one fetch.
	routesTimeout = 5 * time.Second
	// routesNodesMax bounds how many nodes are remembered.
	routesNodesMax = 1024
	// routesWorth is the number of requests for keys that pay for one fetch. RouteToLeader needs none.
	routesWorth = 64
	// routesPausePerShard makes a client of a large cluster fetch less often.
	routesPausePerShard = 2 * time.Millisecond
	// routedAttemptMax bounds an attempt at a node that only the map has chosen. If that node hangs,
	// the others have elected a new leader by then.
	routedAttemptMax = 2 * time.Second
)

var errMapDenied = errors.New("the token may not read the shard map")

// routes maps keys to the nodes that lead their shards. It is a hint: any node finds the right
// replica.
type routes struct {
	c     *Client
	table atomic.Pointer[routeTable] // nil: not known yet
	uses  atomic.Int64               // requests since the last fetch began
	first chan struct{}              // closed when the first fetch has ended

	mu      sync.Mutex
	running bool      // a fetch is
	denied  bool      // the last fetch was, or no fetch has worked yet
	last    time.Time // when the last fetch began
}

// routeTable is immutable.
type routeTable struct {
	fetched time.Time
	starts  []string // of the shards, in order; the first is ""
	leaders []leader
	// fewShards means that some nodes lead no shard, so reads are spread over the replicas.
	fewShards bool
	// batchesServed means that all nodes say which shard has served a batch.
	batchesServed bool
}

type leader struct {
	node     string
	ep       *endpoint // nil: no leader known
	replicas []*endpoint
	lanes    *lanes
}

func newRoutes(c *Client) *routes { return &routes{c: c, first: make(chan struct{})} }

// choose returns the node that should get a request for a key, nil if any endpoint will do. A far
// node is no better than a near one that forwards the request on a connection that it has already.
func (r *routes) choose(req *request, now time.Time) *endpoint {
	turn, t := r.uses.Add(1), r.table.Load()
	if t == nil || now.Sub(t.fetched) > routesAgeMax {
		r.refresh(now)
	}
	if t == nil {
		return nil
	}
	shard := t.find(req.key)
	if r.c.cfg.RouteToLeader {
		if shard.ep != nil && shard.ep.usable(now) {
			return shard.ep
		}
		return nil
	}
	reach := r.c.endpoints.reach(nil)
	if !(req.read && t.fewShards) && r.near(shard.ep, reach, now) {
		return shard.ep
	}
	if !req.read {
		return nil
	}
	near := make([]*endpoint, 0, 8)
	for _, ep := range shard.replicas {
		if r.near(ep, reach, now) {
			near = append(near, ep)
		}
	}
	if len(near) == 0 {
		return nil
	}
	return near[turn%int64(len(near))]
}

// near reports whether an endpoint is known to work and to be within reach. No call is spent on
// finding that out.
func (r *routes) near(ep *endpoint, reach time.Duration, now time.Time) bool {
	if ep == nil {
		return false
	}
	r.c.measureSoon(ep, now)
	return (ep.own == nil || ep.proven.Load()) && ep.asideUntil.Load() == 0 && ep.rtt() <= reach
}

// find returns the entry of the key's shard, the zero value if there is none.
func (t *routeTable) find(key string) leader {
	i, found := slices.BinarySearch(t.starts, key)
	if !found {
		i-- // the last start below the key
	}
	if i < 0 {
		return leader{}
	}
	return t.leaders[i]
}

// inherit gives each shard its lanes. What they have measured holds while the leader is the same.
func (t *routeTable) inherit(old *routeTable) {
	taken := map[*lanes]bool{}
	for i := range t.leaders {
		var before leader
		if old != nil {
			before = old.find(t.starts[i])
		}
		if before.lanes == nil || before.node != t.leaders[i].node || taken[before.lanes] {
			before.lanes = &lanes{}
		}
		t.leaders[i].lanes, taken[before.lanes] = before.lanes, true
	}
}

// observe looks at what became of a request that was sent to ep as the leader:
// if it failed or another node served it, the table may be out of date.
func (r *routes) observe(ep *endpoint, req *request, resp *response, err error, now time.Time) {
	if err != nil || resp.status >= 500 {
		if ep.own != nil { // a measurement puts it back into use
			ep.measureAt.Store(now.Add(distanceRetry).UnixNano())
		}
		r.refresh(now)
		return
	}
	t := r.table.Load()
	if t == nil || resp.servedBy == "" || t.find(req.key).ep != ep {
		return
	}
	// A request over several shards names all that served it.
	if !strings.Contains(resp.servedBy, t.find(req.key).node) {
		r.refresh(now)
	}
}

// refresh fetches the table in the background, one at a time and not too often.
func (r *routes) refresh(now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	pause := routesAgeMin
	if t := r.table.Load(); t != nil {
		pause = max(pause, time.Duration(len(t.starts))*routesPausePerShard)
	}
	if r.denied {
		pause = max(pause, routesAgeMax)
	}
	if r.running || (!r.last.IsZero() && now.Sub(r.last) < pause) || !r.c.cfg.RouteToLeader && r.uses.Load() < routesWorth {
		return
	}
	first := r.last.IsZero()
	r.running, r.last = true, now
	r.uses.Store(0)
	r.c.background(func() {
		err := r.fetch()
		r.mu.Lock()
		r.running, r.denied = false, IsDenied(err) || err == errMapDenied || err != nil && !IsUnavailable(err) && r.table.Load() == nil
		r.mu.Unlock()
		if first {
			close(r.first)
		}
	})
}

// await returns the table, nil if there is none. It waits for the first fetch, if that is under way,
// until a time has passed since its beginning.
func (r *routes) await(ctx context.Context, limit time.Duration) *routeTable {
	if t := r.table.Load(); t != nil {
		return t
	}
	r.mu.Lock()
	running, began := r.running, r.last
	r.mu.Unlock()
	if running {
		timer := time.NewTimer(time.Until(began.Add(limit)))
		defer timer.Stop()
		select {
		case <-r.first:
		case <-timer.C:
		case <-ctx.Done():
		}
	}
	return r.table.Load()
}

// fetch replaces the table if the cluster can be asked; if not, the old one
// stays.
func (r *routes) fetch() error {
	ctx, cancel := context.WithTimeout(r.c.life, routesTimeout)
	defer cancel()
	t, err := r.c.fetchRoutes(ctx)
	if err == nil {
		t.inherit(r.table.Load())
		r.table.Store(t)
	}
	return err
}

func (c *Client) fetchRoutes(ctx context.Context) (*routeTable, error) {
	if c.transport.tokens.current() != "" && !c.cfg.RouteToLeader {
		token, err := c.OwnToken(ctx)
		if err == nil && !mayReadMap(&token) {
			return nil, errMapDenied
		}
		if err != nil && !IsNotFound(err) { // not found: the cluster has no tokens
			return nil, err
		}
	}
	resp, err := c.do(ctx, &request{method: http.MethodGet, target: "/v1/nodes", read: true, accept: "application/json"})
	if err != nil {
		return nil, err
	}
	var nodes api.Nodes
	if err := decodeBody(&resp, &nodes); err != nil {
		return nil, err
	}
	shards, err := c.Shards(ctx)
	if err != nil {
		return nil, err
	}
	return c.routeTable(resp.cluster, nodes.Nodes, shards), nil
}

func (c *Client) routeTable(cluster string, nodes []Node, shards []Shard) *routeTable {
	at := make(map[string]*endpoint, len(nodes))
	used := make(map[string]bool, len(nodes))
	limit, verifier := routesNodesMax, c.transport
	if cluster == "" || c.transport.own == nil { // nodes cannot be verified
		verifier = nil
		if !c.cfg.RouteToLeader {
			limit = 0
		}
	}
	for _, n := range nodes {
		if n.HTTPAddress == "" || !n.Alive && used[n.HTTPAddress] {
			continue
		}
		if ep := c.endpoints.at(n.HTTPAddress, limit, identity{cluster, n.ID}, verifier); ep != nil {
			at[n.ID] = ep
			used[n.HTTPAddress] = true
		}
	}
	c.endpoints.forget(func(host string) bool { return used[host] })
	shards = slices.DeleteFunc(slices.Clone(shards), func(s Shard) bool { return s.ID == kv.MetaShard })
	slices.SortFunc(shards, func(a, b Shard) int { return strings.Compare(a.Start, b.Start) })
	t := &routeTable{fetched: time.Now(), starts: make([]string, len(shards)), leaders: make([]leader, len(shards))}
	for i, s := range shards {
		t.starts[i] = s.Start
		t.leaders[i] = leader{node: s.Leader, ep: at[s.Leader]}
		for _, replica := range s.Replicas {
			if ep := at[replica.Node]; ep != nil && replica.Voter {
				t.leaders[i].replicas = append(t.leaders[i].replicas, ep)
			}
		}
	}
	t.fewShards = len(shards) < len(nodes)
	t.batchesServed = !slices.ContainsFunc(nodes, func(n Node) bool { return n.Alive && n.Level < kv.Level3 })
	return t
}
