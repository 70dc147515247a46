package placement

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/meta"
	"github.com/quorate-db/quorate/placement/metapb"
	"github.com/quorate-db/quorate/placement/plan"
)

// tracker holds the reports of all nodes, on the node that leads the meta shard. They are not
// replicated: a new leader starts without any and receives one from each node within about a
// second.
type tracker struct {
	hooks Hooks
	news  chan struct{} // one slot: something was reported

	mu      sync.Mutex
	leading bool
	since   time.Time // when this node began to lead
	nodes   map[kv.NodeID]*nodeRecord
	leads   map[kv.ShardID]plan.Lead
	dark    map[kv.ShardID]time.Time // since when no leader has served a shard
}

type nodeRecord struct {
	report     *metapb.NodeReport
	lastSeen   time.Time
	firstKnown time.Time
	streak     int // reports in time since it was last dead
	aliveSince time.Time
	died       bool // at some time since this node began to lead
	failed     map[kv.ShardID]time.Time
	dead       bool // until streak reaches plan.AliveAfter
	told       plan.Liveness
	direct     time.Time        // the last report that no other node passed on
	ahead      [2]time.Duration // how far its clock was ahead in the last two reports
	slowAt     time.Time        // the last report of a slow disk
	blamedFrom time.Time        // since when broken links are blamed on it; zero = they are not
	blamedAt   time.Time        // the last moment at which that had lasted for plan.BlameAfter
}

func newTracker(hooks Hooks) *tracker {
	return &tracker{hooks: hooks, news: make(chan struct{}, 1), nodes: map[kv.NodeID]*nodeRecord{},
		leads: map[kv.ShardID]plan.Lead{}, dark: map[kv.ShardID]time.Time{}}
}

// setLeading forgets everything when leadership begins or ends.
func (t *tracker) setLeading(leading bool, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if leading == t.leading {
		return
	}
	t.leading, t.since = leading, now
	clear(t.nodes)
	clear(t.leads)
	clear(t.dark)
}

// take stores a report, which it then owns. It does nothing unless this node leads the meta shard.
func (t *tracker) take(report *metapb.NodeReport, now time.Time) {
	sortReplicas(report)
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.leading {
		return
	}
	node := kv.NodeID(report.Node)
	h := t.recordLocked(node, now)
	if !h.lastSeen.IsZero() && now.Sub(h.lastSeen) >= plan.DeadAfter {
		h.dead, h.streak = true, 0
	}
	h.report, h.lastSeen = report, now
	if report.Via == 0 {
		h.direct = now
	}
	if report.ClockMs != 0 {
		h.ahead = [2]time.Duration{time.UnixMilli(report.ClockMs).Sub(now.Round(0)), h.ahead[0]}
	}
	if report.SlowDiskMs > 0 {
		h.slowAt = now
	}
	h.streak++
	if h.streak == 1 {
		h.aliveSince = now
	}
	h.takeFailures(now)
	for _, r := range report.Replicas {
		t.takeLeadLocked(node, r, now)
	}
	select {
	case t.news <- struct{}{}:
	default:
	}
}

func (t *tracker) takeLeadLocked(node kv.NodeID, r *metapb.ReplicaReport, now time.Time) {
	shard := kv.ShardID(r.Shard)
	known, ok := t.leads[shard]
	switch {
	case shard == kv.MetaShard:
	case r.LeaderReady && (!ok || r.Term > known.Term):
		known = plan.Lead{Node: node, Term: r.Term, Since: now, FrozenSince: frozenSince(known.FrozenSince, r, now)}
		t.leads[shard] = known
		if t.hooks.onLead != nil {
			t.hooks.onLead(shard, node, r.Term, now.Sub(t.since) < plan.DeadAfter)
		}
	case r.LeaderReady && known.Node == node && known.FrozenSince.IsZero() != (r.FrozenIndex == 0):
		known.FrozenSince = frozenSince(known.FrozenSince, r, now)
		t.leads[shard] = known
	case !r.LeaderReady && ok && known.Node == node && r.Term >= known.Term:
		delete(t.leads, shard)
	}
}

// frozenSince returns since when a shard has been frozen, given what was known before its leader's report.
func frozenSince(known time.Time, r *metapb.ReplicaReport, now time.Time) time.Time {
	switch {
	case r.FrozenIndex == 0:
		return time.Time{}
	case known.IsZero():
		return now
	default:
		return known
	}
}

// takeFailures records since when replicas on the node have been stopped.
func (h *nodeRecord) takeFailures(now time.Time) {
	var failed map[kv.ShardID]time.Time // stays nil nearly always
	for _, r := range h.report.Replicas {
		if r.Failure == "" {
			continue
		}
		if failed == nil {
			failed = map[kv.ShardID]time.Time{}
		}
		since, ok := h.failed[kv.ShardID(r.Shard)]
		if !ok {
			since = now
		}
		failed[kv.ShardID(r.Shard)] = since
	}
	h.failed = failed
}

// health returns what the planner needs to know about the node.
func (h *nodeRecord) health(liveness plan.Liveness, now time.Time) plan.Health {
	out := plan.Health{Liveness: liveness, LastSeen: h.lastSeen, Report: h.report, FailedSince: h.failed, SilentFor: now.Sub(h.firstKnown)}
	if !h.lastSeen.IsZero() {
		out.SilentFor = now.Sub(h.lastSeen)
	}
	rest := plan.SteadyAfter
	if h.died {
		rest = plan.FlapRest
	}
	if now.Sub(later(h.direct, h.firstKnown)) >= plan.DeadAfter {
		out.Via = kv.NodeID(h.report.GetVia())
	}
	out.Steady = liveness == plan.Alive && now.Sub(h.aliveSince) >= rest && out.Via == 0 && h.report.GetSlowDiskMs() == 0
	out.SlowDisk = now.Sub(h.slowAt) < plan.UnfitRest
	// One report may have waited on its way, which makes a clock look slow.
	out.ClockAhead = h.ahead[0]
	if h.ahead[1].Abs() < out.ClockAhead.Abs() {
		out.ClockAhead = h.ahead[1]
	}
	return out
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

func (t *tracker) recordLocked(node kv.NodeID, now time.Time) *nodeRecord {
	h := t.nodes[node]
	if h == nil {
		h = &nodeRecord{firstKnown: now}
		t.nodes[node] = h
	}
	return h
}

// view judges every member of the cluster. It returns false if this node does not lead.
func (t *tracker) view(state *meta.State, now time.Time) (map[kv.NodeID]plan.Health, map[kv.ShardID]plan.Lead, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.leading {
		return nil, nil, false
	}
	// No report says that the leader of an absorbed shard has stopped leading.
	maps.DeleteFunc(t.leads, func(shard kv.ShardID, _ plan.Lead) bool { return state.Retired(shard) != nil })
	health := make(map[kv.NodeID]plan.Health, len(state.Nodes()))
	for _, n := range state.Members() {
		node := kv.NodeID(n.Id)
		h := t.recordLocked(node, now)
		liveness := h.liveness(now)
		if liveness != h.told {
			was := h.told
			h.told = liveness
			if t.hooks.OnLiveness != nil {
				t.hooks.OnLiveness(node, liveness)
			}
			if t.hooks.onLiveness != nil {
				t.hooks.onLiveness(node, was, liveness)
			}
		}
		health[node] = h.health(liveness, now)
	}
	t.findBadLinksLocked(health, now)
	return health, maps.Clone(t.leads), true
}

// findBadLinksLocked sets which nodes are badly linked.
func (t *tracker) findBadLinksLocked(health map[kv.NodeID]plan.Health, now time.Time) {
	blamed := plan.BlamedLinks(health)
	for node, out := range health {
		h := t.nodes[node]
		switch {
		case len(blamed[node]) == 0:
			h.blamedFrom = time.Time{}
		case h.blamedFrom.IsZero():
			h.blamedFrom = now
		case now.Sub(h.blamedFrom) >= plan.BlameAfter:
			h.blamedAt = now
		}
		out.BadlyLinked = now.Sub(h.blamedAt) < plan.UnfitRest
		health[node] = out
	}
}

// unserved returns how long this node has led the meta shard, and since when each shard has had no
// live, ready leader. Call it after view, which judges the nodes.
func (t *tracker) unserved(state *meta.State, now time.Time) (time.Duration, map[kv.ShardID]time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	dark := map[kv.ShardID]time.Time{}
	for _, s := range state.Shards() {
		shard := kv.ShardID(s.Current.Shard)
		if lead, ok := t.leads[shard]; ok && t.nodes[lead.Node] != nil && t.nodes[lead.Node].told == plan.Alive {
			continue
		}
		since, known := t.dark[shard]
		if !known {
			since = now
		}
		dark[shard] = since
	}
	t.dark = dark
	return now.Sub(t.since), maps.Clone(dark)
}

// liveness decides whether the node is alive. One late report makes it dead and several in a row bring
// it back, so a node that flaps stays dead.
func (h *nodeRecord) liveness(now time.Time) plan.Liveness {
	if h.lastSeen.IsZero() {
		if now.Sub(h.firstKnown) < plan.DeadAfter {
			return plan.Unheard
		}
		return plan.Dead
	}
	if now.Sub(h.lastSeen) >= plan.DeadAfter {
		h.dead, h.streak = true, 0
	}
	if h.dead && h.streak >= plan.AliveAfter {
		h.dead = false
	}
	if h.dead {
		h.died = true
		return plan.Dead
	}
	return plan.Alive
}

// sortReplicas sorts a report's replicas by shard, as plan.Health requires.
func sortReplicas(report *metapb.NodeReport) {
	slices.SortFunc(report.Replicas, func(a, b *metapb.ReplicaReport) int { return cmp.Compare(a.Shard, b.Shard) })
}
