package router

import (
	"context"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/router/routerpb"
)

// leaderCache remembers which node led a shard when it last answered a request.
type leaderCache struct {
	mu    sync.RWMutex
	nodes map[kv.ShardID]kv.NodeID

	lagging set[kv.ShardID] // the replica here lags, so the leader serves all linearizable reads

	aheadPaused atomic.Int32 // slow pages that will not read ahead; see aheadPause
}

func (c *leaderCache) get(shard kv.ShardID) kv.NodeID {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.nodes[shard]
}

func (c *leaderCache) set(shard kv.ShardID, node kv.NodeID) {
	if c.get(shard) == node {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.nodes[shard] = node
}

// forget drops node as the leader of shard, if it is the one remembered.
func (c *leaderCache) forget(shard kv.ShardID, node kv.NodeID) {
	if c.get(shard) != node {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.nodes[shard] == node {
		delete(c.nodes, shard)
	}
}

// localLeader returns the leader of a shard as this node's own replica knows it, 0 if it knows
// none.
func (r *Router) localLeader(shard kv.ShardID) kv.NodeID {
	leader, known := r.local.Leader(shard)
	if !known {
		return 0
	}
	return leader
}

// leaderPoll checks whether a shard has a new leader while a request waits for the old one. A
// process that is stopped, a paused machine and a network that drops packets refuse nothing: the
// request would wait for its whole timeout, although the shard may have elected another leader
// long before. Ending the attempt early is safe: a write is sent again under the same id, and is
// in doubt as after any timeout.
type leaderPoll struct {
	r    *Router
	desc *kvpb.ShardDescriptor
	node kv.NodeID // the node that was asked

	// The leader when the attempt began, according to this node's replica and to leaderCache.
	// Either may be behind, so only a change counts.
	local, cached kv.NodeID

	ctx    context.Context // the attempt's
	cancel context.CancelFunc

	mu      sync.Mutex // held while poll runs
	timer   *time.Timer
	stopped bool
	polled  bool
	changed bool // another node leads
}

// pollLeader starts to poll every Timing.LeaderPoll. It ends the attempt's context when another
// node leads, or after the timeout. The caller must call stop.
func (r *Router) pollLeader(ctx context.Context, d *kvpb.ShardDescriptor, node kv.NodeID, timeout time.Duration) *leaderPoll {
	shard := kv.ShardID(d.Shard)
	p := &leaderPoll{r: r, desc: d, node: node, local: r.localLeader(shard), cached: r.leaders.get(shard)}
	p.ctx, p.cancel = context.WithTimeout(ctx, timeout)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.timer = time.AfterFunc(p.interval(), p.poll)
	return p
}

// stop waits for a poll that is running, and reports whether a new leader has ended the attempt.
func (p *leaderPoll) stop() (changed bool) {
	p.cancel()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stopped = true
	p.timer.Stop()
	return p.changed
}

func (p *leaderPoll) poll() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.stopped {
		return
	}
	p.polled = true
	if !p.newLeader() {
		p.r.findLeader(p.ctx, p.desc, p.node)
	}
	if p.newLeader() {
		p.changed = true
		p.cancel()
		return
	}
	p.timer.Reset(p.interval())
}

// interval is longer on a crowded node, where nearly all requests would poll.
func (p *leaderPoll) interval() time.Duration {
	if p.r.queue.Crowded() {
		return 4 * p.r.timing.LeaderPoll
	}
	return p.r.timing.LeaderPoll
}

// newLeader reports whether another node has become leader since the attempt began.
func (p *leaderPoll) newLeader() bool {
	changed := func(now, before kv.NodeID) bool { return now != 0 && now != before && now != p.node }
	shard := kv.ShardID(p.desc.Shard)
	return changed(p.r.leaders.get(shard), p.cached) || changed(p.r.localLeader(shard), p.local)
}

// findLeader asks the voters on other nodes, except one, whether they lead, and remembers the
// one that does. It asks for a linearizable read: a voter that is behind would name a former
// leader. For each shard one request at a time searches, at most every Timing.LeaderPoll, and all
// requests use the result.
func (r *Router) findLeader(ctx context.Context, d *kvpb.ShardDescriptor, except kv.NodeID) {
	shard := kv.ShardID(d.Shard)
	if !r.searches.begin(shard, r.timing.LeaderPoll) {
		return
	}
	defer r.searches.end(shard)
	for rep := range r.remoteReplicas(d) {
		node := kv.NodeID(rep.Node)
		if rep.Role == kvpb.ReplicaRole_ROLE_NONVOTER || node == except {
			continue
		}
		msg := &routerpb.ForwardRead{Shard: d.Shard, Linearizable: true, Request: &kvpb.ReadRequest{}}
		if _, err := r.forwardRead(ctx, node, msg, r.timing.LeaderPoll); err == nil {
			r.leaders.set(shard, node)
			return
		}
		if ctx.Err() != nil {
			return
		}
	}
}

const (
	// searchesMax bounds the shards whose leaders this node searches for at the same time.
	searchesMax = 16
	// searchesKept is how many searches are remembered before the old ones are removed.
	searchesKept = 1024
)

// searches limits how often findLeader runs. Many requests wait where a leader is slow; without a
// limit their searches would make it slower. The zero value is ready.
type searches struct {
	mu      sync.Mutex
	running int
	latest  map[kv.ShardID]time.Time // when the latest search ended; zero while it runs
}

// begin reports whether the caller may search: no search for the shard is running or has ended
// within the interval, and fewer than searchesMax are running. The caller must then call end.
func (s *searches) begin(shard kv.ShardID, interval time.Duration) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	recent := func(at time.Time) bool { return at.IsZero() || time.Since(at) < interval }
	if at, known := s.latest[shard]; known && recent(at) || s.running >= searchesMax {
		return false
	}
	if s.latest == nil {
		s.latest = map[kv.ShardID]time.Time{}
	}
	if len(s.latest) >= searchesKept {
		maps.DeleteFunc(s.latest, func(_ kv.ShardID, at time.Time) bool { return !recent(at) })
	}
	s.latest[shard] = time.Time{}
	s.running++
	return true
}

// postpone counts a late answer of a shard's leader as a search: the leader is only slow.
func (s *searches) postpone(shard kv.ShardID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.latest[shard].IsZero() {
		s.latest[shard] = time.Now()
	}
}

func (s *searches) end(shard kv.ShardID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.latest[shard] = time.Now()
	s.running--
}
