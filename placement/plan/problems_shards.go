package plan

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/placement/meta"
	"github.com/quorate-db/quorate/placement/metapb"
)

// affectedShards counts the shards that a dead node harms.
type affectedShards struct {
	short    int    // have one replica fewer
	lost     int    // have no majority
	hopeless uint64 // one of lost that can be recovered, 0 = none
}

// copies sorts the voters of a shard by their health.
type copies struct {
	good   int
	dead   []*nodeView
	failed int // reported as such for their node
	empty  []*nodeView
}

func (f *findings) copies(s *shardView) copies {
	var c copies
	for _, r := range s.record.Current.Replicas {
		n := f.byID[r.Node]
		if n == nil || r.Role != kvpb.ReplicaRole_ROLE_VOTER {
			continue
		}
		report := f.in.replicaReport(kv.NodeID(r.Node), s.id)
		switch {
		case f.in.Health[kv.NodeID(r.Node)].Liveness == Dead:
			c.dead = append(c.dead, n)
		case report.GetFailure() != "":
			c.failed++
		case n.alive && (report.GetIncarnation() != r.Incarnation || report.GetAppliedIndex() == 0):
			c.empty = append(c.empty, n)
		default:
			c.good++
		}
	}
	return c
}

// groups collects shards that have the same problem for the same reason.
type groups struct {
	unready                map[uint64][]uint64  // by the node that leads but does not serve, 0 = none leads
	since                  map[uint64]time.Time // of unready, the oldest
	empty                  map[uint64][]uint64  // by node
	short, repaired, zones []uint64
}

// checkShards judges each shard by the reports of its replicas. Shards with the same cause are one
// problem.
func (f *findings) checkShards() {
	g := groups{unready: map[uint64][]uint64{}, empty: map[uint64][]uint64{}, since: map[uint64]time.Time{}}
	for i := range f.shards {
		f.checkShard(&f.shards[i], &g)
	}
	f.withoutLeader(&g)
	for _, n := range f.nodes {
		if shards := g.empty[n.node.Id]; len(shards) > 0 {
			f.add(kv.SeverityWarning, &metapb.Problem{Code: "replica-empty", Node: n.node.Id, Shard: single(shards),
				Summary: fmt.Sprintf("node %s has no data yet for its replica of %s", n.node.Name, shardNames(shards)),
				Help:    "nothing, unless it lasts many minutes: the leader of each shard sends the data"})
		}
	}
	if len(g.repaired) > 0 {
		f.add(kv.SeverityInfo, &metapb.Problem{Code: "shard-under-replicated", Shard: single(g.repaired),
			Summary: fmt.Sprintf("%s: fewer than %d replicas", shardNames(g.repaired), f.cfg.ReplicationFactor),
			Help:    "nothing: more are being made", Command: "quorate shards"})
	}
	if len(g.short) > 0 {
		f.add(kv.SeverityWarning, &metapb.Problem{Code: "shard-under-replicated", Shard: single(g.short),
			Summary: fmt.Sprintf("%s: fewer than %d replicas, and no node can take another", shardNames(g.short), f.cfg.ReplicationFactor),
			Help:    "add a node", Command: f.joinCommand()})
	}
	if len(g.zones) > 0 {
		f.add(kv.SeverityWarning, &metapb.Problem{Code: "zones-shared", Shard: single(g.zones),
			Summary: fmt.Sprintf("%s: two replicas are in one zone", shardNames(g.zones)),
			Help:    "nothing, if another zone has a node with room: one moves there"})
	}
}

func (f *findings) checkShard(shard *shardView, g *groups) {
	c := f.copies(shard)
	all := meta.Voters(shard.record.Current)
	since, unserved := f.in.Unserved[shard.id]
	lead, led := f.in.Leads[shard.id]
	lost := f.heard && unserved && len(c.dead) > 0 && c.good <= all/2
	for _, n := range c.dead {
		s := f.suffered[n.node.Id]
		s.short++
		if lost {
			s.lost++
			if r := f.remainsOf(shard); s.hopeless == 0 && r.majorityLost() {
				s.hopeless = uint64(shard.id)
			}
		}
		f.suffered[n.node.Id] = s
	}
	if f.heard && (!led || f.in.Now.Sub(lead.Since) >= DeadAfter) {
		for _, n := range c.empty {
			g.empty[n.node.Id] = append(g.empty[n.node.Id], uint64(shard.id))
		}
	}
	_, moving := f.in.Moving[shard.id]
	switch {
	case unserved:
		if f.heard && !lost && !moving && f.in.Now.Sub(since) >= electionMax {
			node := f.unready(shard)
			g.unready[node] = append(g.unready[node], uint64(shard.id))
			if old, ok := g.since[node]; !ok || since.Before(old) {
				g.since[node] = since
			}
		}
		return
	case shard.rule.record != nil: // see ruleUnmet
	case c.good+len(c.dead)+c.failed+len(c.empty) < f.cfg.ReplicationFactor && len(f.nodes) >= f.cfg.ReplicationFactor:
		good, _, _, _ := f.sort(shard)
		if m := f.in.State.Move(shard.id); m != nil && m.Add != nil || f.movesExhausted() || f.pick(shard, good) != nil {
			g.repaired = append(g.repaired, uint64(shard.id))
		} else {
			g.short = append(g.short, uint64(shard.id))
		}
	}
	if good, _, _, _ := f.sort(shard); shard.crowded(good) != nil {
		g.zones = append(g.zones, uint64(shard.id))
	}
}

// unready returns the node that leads a shard but cannot serve it, 0 if there is none.
func (f *findings) unready(s *shardView) uint64 {
	var node, term uint64
	for _, n := range s.nodes {
		r := f.in.replicaReport(kv.NodeID(n.node.Id), s.id)
		if n.alive && r.GetRole() == string(kv.RoleLeader) && r.GetTerm() > term {
			node, term = n.node.Id, r.GetTerm()
		}
	}
	return node
}

// withoutLeader reports the shards that no leader serves although a majority of their
// nodes live.
func (f *findings) withoutLeader(g *groups) {
	for node, shards := range g.unready {
		since := g.since[node]
		p := &metapb.Problem{Code: "shard-leaderless", Node: node, Shard: single(shards), SinceMs: since.UnixMilli(),
			Summary: fmt.Sprintf("%s: no leader for %s", shardNames(shards), f.in.Now.Sub(since).Round(time.Second)),
			Help:    "see the logs of the nodes that hold replicas", Command: "quorate shards"}
		if node != 0 {
			name := f.in.State.NodeName(node)
			p.Summary = fmt.Sprintf("%s: node %s leads, but has not been ready to serve for %s", shardNames(shards), name, f.in.Now.Sub(since).Round(time.Second))
			p.Help, p.Command = "see the log of node "+name+"; if this lasts, restart it: another node then leads", ""
		}
		f.add(kv.SeverityCritical, p)
	}
}

// changes reports moves, splits and merges that take much longer than they should.
func (f *findings) changes() {
	for _, m := range f.in.State.Moves() {
		if f.age(m.SinceMs) > slowMove+f.copyTime(f.shard(m.Shard)) {
			f.add(kv.SeverityWarning, &metapb.Problem{Code: "move-slow", Shard: m.Shard, Node: m.Add.GetNode(), SinceMs: m.SinceMs,
				Summary: fmt.Sprintf("shard %d: %s takes long: %s", m.Shard, f.in.State.MoveText(m), cmp.Or(f.in.whyWaiting(kv.ShardID(m.Shard)), moveDetail(f.in, m))),
				Help:    "see the logs of both nodes, or raise the setting snapshot_rate", Command: "quorate config"})
		}
	}
	for _, s := range f.in.State.Splits() {
		var reading time.Duration
		if shard := f.shard(s.Shard); shard != nil {
			reading = ReadTime(shard.bytes)
		}
		if f.under(splitKey(s), s.SinceMs) > slowSplit+reading {
			f.add(kv.SeverityWarning, &metapb.Problem{Code: "split-slow", Shard: s.Shard, SinceMs: s.SinceMs,
				Summary: fmt.Sprintf("the split of shard %d takes long: %s", s.Shard, cmp.Or(f.in.whyWaiting(kv.ShardID(s.Shard)), "its leader has not carried it out yet")),
				Help:    fmt.Sprintf("nothing, if the shard has a leader: the split is given up after %s", splitMax+2*reading)})
		}
	}
	f.frozen()
}

// frozen reports shards that have been frozen for long, whether or not a merge is known to be under
// way. Frozen shards answer no requests.
func (f *findings) frozen() {
	since := map[kv.ShardID]time.Time{}
	for shard, lead := range f.in.Leads {
		if !lead.FrozenSince.IsZero() && f.in.State.Shard(shard) != nil {
			since[shard] = lead.FrozenSince
		}
	}
	for _, m := range f.in.State.Merges() {
		began := f.in.Now.Add(-f.under(stageKey(m), m.StageSinceMs))
		if old, ok := since[kv.ShardID(m.Right)]; m.Stage != metapb.MergeStage_MERGE_ALIGNING && (!ok || began.Before(old)) {
			since[kv.ShardID(m.Right)] = began
		}
	}
	for shard, began := range since {
		frozen := f.in.Now.Sub(began)
		if frozen <= 2*strayAfter {
			continue
		}
		p := &metapb.Problem{Code: "shard-frozen", Shard: uint64(shard), SinceMs: began.UnixMilli(),
			Summary: fmt.Sprintf("shard %s has answered no requests for %s: it is frozen for a merge", shard, frozen.Round(time.Second)),
			Help:    "see the log of its leader", Command: "quorate shards"}
		if m := f.in.State.Merge(shard); m != nil {
			p.Summary += ": " + cmp.Or(f.in.whyWaiting(shard), mergeDetail(m))
			p.Help = fmt.Sprintf("more than half of the replicas of shards %d and %d have to run", m.Left, m.Right)
		}
		f.add(kv.SeverityCritical, p)
	}
}

// single returns the shard in a list of one, otherwise 0.
func single(shards []uint64) uint64 {
	if len(shards) == 1 {
		return shards[0]
	}
	return 0
}

// shardNames returns "shard 3", "shards 3 and 4" or "12 shards".
func shardNames(shards []uint64) string {
	switch len(shards) {
	case 1:
		return fmt.Sprint("shard ", shards[0])
	case 2, 3, 4:
		names := make([]string, len(shards))
		for i, s := range slices.Sorted(slices.Values(shards)) {
			names[i] = fmt.Sprint(s)
		}
		last := len(names) - 1
		return "shards " + strings.Join(names[:last], ", ") + " and " + names[last]
	default:
		return fmt.Sprint(len(shards), " shards")
	}
}
