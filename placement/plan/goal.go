package plan

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/internal/spread"
	"github.com/quorate-db/quorate/placement/meta"
)

const (
	// busyAfter is how long nodes must have been busy, and their number unchanged, before a search for a
	// layout. It is also the interval between searches.
	busyAfter = 5 * time.Second
	// goalRest follows a layout, so that the measurements describe it. From the third layout of a streak on
	// it doubles, up to goalRestMax: load that keeps moving is not worth following closely.
	goalRest    = 15 * time.Second
	goalRestMax = 4 * time.Minute
	// goalStalled is how long a layout is kept without a step towards it.
	goalStalled = 30 * time.Second
	// One layout divides the work of a busy node by at most spreadBusy, that of a full one by spreadFull.
	spreadBusy = 3
	spreadFull = 20
)

// Revise returns the goal for the next rounds: it ends one that is reached or outdated, and chooses a new
// layout if nodes are busy while others have room. It is pure.
func Revise(in Input) spread.Goal {
	v, g := newClusterView(&in), in.Goal
	if v.work.nodes != g.Nodes || !v.balancing() {
		g = spread.Goal{Nodes: v.work.nodes, Made: g.Made}
	}
	if g.Active() {
		return review(v, g)
	}
	busy := busyNodes(v)
	hasRoom := func(n *nodeView) bool { return n.target && n.cpu.used < roomShare }
	switch {
	case len(busy) == 0 || !slices.ContainsFunc(v.nodes, hasRoom):
		g.BusySince = time.Time{}
	case g.BusySince.IsZero():
		g.BusySince = in.Now
	case in.Now.Sub(g.BusySince) >= busyAfter && !in.Now.Before(g.NotBefore) && len(in.State.Splits()) == 0:
		g.NotBefore = in.Now.Add(busyAfter)
		g.Ranges, g.Summary = newDraft(v, busy).solve()
	}
	if g.Active() {
		if in.Now.Sub(g.Progress) > 2*goalRestMax {
			g.Streak = 0
		}
		g.Made, g.Progress, g.Streak = in.Now, in.Now, g.Streak+1
	}
	return g
}

// review ends a goal that is reached, or cannot be.
func review(v *clusterView, g spread.Goal) spread.Goal {
	now, left := v.in.Now, 0
	for s, ranges := range goalShards(v) {
		if v.in.State.Move(s.id) != nil || v.in.State.Split(s.id) != nil || v.movesExhausted() {
			g.Progress = now
		}
		left += stepsLeft(s, ranges)
	}
	if left < g.Left {
		g.Progress = now
	}
	g.Left = left
	if left == 0 || now.Sub(g.Progress) > goalStalled {
		doublings := min(max(g.Streak-2, 0), 8)
		g.Ranges, g.NotBefore = nil, now.Add(min(goalRest<<doublings, goalRestMax))
	}
	return g
}

// stepsLeft counts the splits, moves and transfers between a shard and its ranges.
func stepsLeft(s *shardView, ranges []spread.Range) int {
	left := len(ranges) - 1
	for _, r := range ranges {
		if s.busy || s.leader == nil || s.leader.node.Id != r.Nodes[0] {
			left++
		}
		for _, node := range r.Nodes {
			if s.voterOn(node) == nil {
				left++
			}
		}
	}
	return left
}

// busyNodes returns the nodes that should have less work. A replica applies its log on one core, so a
// shard with very many requests counts even if its machine has other cores to spare.
func busyNodes(v *clusterView) map[*nodeView]bool {
	busy := map[*nodeView]bool{}
	for _, n := range v.nodes {
		if n.target && n.cpu.utilization() >= busyShare {
			busy[n] = true
		}
	}
	if !splitsByWork(v) {
		return busy
	}
	for i := range v.shards {
		s := &v.shards[i]
		if s.load > v.cfg.SplitLoad && s.leader != nil && v.in.Now.Sub(v.in.Leads[s.id].Since) >= hotAfter {
			busy[s.leader] = true
		}
	}
	return busy
}

// draft translates between a clusterView and package spread.
type draft struct {
	v       *clusterView
	cluster spread.Cluster
	shards  []*shardView // of cluster.Shards
	index   map[*nodeView]int
}

func newDraft(v *clusterView, busy map[*nodeView]bool) *draft {
	d := &draft{v: v, index: make(map[*nodeView]int, len(v.nodes))}
	c := &d.cluster
	c.MayMove, c.MayLead = d.mayMove, d.mayLead
	for i, n := range v.nodes {
		node := spread.Node{Fixed: n.cpu.work, Busy: busy[n]}
		if n.target {
			node.Capacity = n.cpu.cores
		}
		if node.Busy && node.Capacity > 0 {
			divisor := float64(spreadBusy)
			if n.cpu.utilization() >= fullShare {
				divisor = spreadFull
			}
			floor := n.cpu.work / n.cpu.cores / divisor
			c.Floor = min(cmp.Or(c.Floor, floor), floor)
		}
		d.index[n], c.Nodes = i, append(c.Nodes, node)
	}
	for i := range v.shards {
		d.add(&v.shards[i])
	}
	return d
}

// add offers a shard to the search, unless it has little work or needs a repair first.
func (d *draft) add(s *shardView) {
	v := d.v
	if s.leader == nil || s.workAt(s.leader) <= slightShare*s.leader.cpu.work {
		return
	}
	dead := slices.ContainsFunc(s.nodes, func(n *nodeView) bool { return n.gone })
	if dead || s.rule.unsplit || meta.Alone(s.record.Current, s.rule.copies) || v.in.State.Merge(s.id) != nil {
		return
	}
	shard := spread.Shard{Copy: s.work.each, Lead: s.work.lead}
	d.cluster.Nodes[d.index[s.leader]].Fixed -= s.work.lead
	for i, n := range s.nodes {
		d.cluster.Nodes[d.index[n]].Fixed -= s.work.each
		shard.Nodes = append(shard.Nodes, d.index[n])
		if n == s.leader {
			shard.Nodes[0], shard.Nodes[i] = shard.Nodes[i], shard.Nodes[0]
		}
	}
	// Where every node has a copy, more shards cost more than even leaders gain.
	if splitsByWork(v) && len(s.rule.nodes) > len(s.nodes) && !v.in.State.IsKeyspace(s.record.Current) && !v.in.Busy[SplitKey(s.id)] {
		for _, b := range v.in.histogram(s) {
			shard.Buckets = append(shard.Buckets, float64(b.Share))
		}
	}
	d.shards, d.cluster.Shards = append(d.shards, s), append(d.cluster.Shards, shard)
}

func (d *draft) mayMove(p *spread.Piece, from, to int) bool {
	s, source, target := d.shards[p.Shard], d.v.nodes[from], d.v.nodes[to]
	nodes := make([]*nodeView, 0, kv.ReplicationFactorMax)
	for _, n := range p.Nodes {
		nodes = append(nodes, d.v.nodes[n])
	}
	size := int64(p.Share * float64(s.bytes))
	if !source.alive || !s.rule.keeps(nodes, source, target) || !target.fits(size) || !target.hasSpareRoom(size, &source.diskView) {
		return false
	}
	zones := distinct(nodes)
	nodes[slices.Index(nodes, source)] = target
	return distinct(nodes) >= zones
}

func (d *draft) mayLead(p *spread.Piece, node int) bool {
	rule, n := d.shards[p.Shard].rule, d.v.nodes[node]
	if !rule.leadsAt(n) && slices.ContainsFunc(p.Nodes, func(i int) bool { return rule.leadsAt(d.v.nodes[i]) }) {
		return false
	}
	return n.target && !n.full() && d.v.hasFastDisk(n) && d.v.wellLinked(n)
}

// solve returns the ranges that have to change for a better layout, and a summary. There may be none.
func (d *draft) solve() (ranges []spread.Range, summary string) {
	layout, found := spread.Solve(&d.cluster)
	if !found {
		return nil, ""
	}
	splits, copies := len(layout.Pieces)-len(d.shards), 0
	for i, p := range layout.Pieces {
		s, before := d.shards[p.Shard], d.cluster.Shards[p.Shard].Nodes
		last := i+1 == len(layout.Pieces) || layout.Pieces[i+1].Shard != p.Shard
		if p.Bucket == 0 && last && p.IsAt(before) {
			continue
		}
		r := spread.Range{Span: kv.ShardSpan(s.record.Current), Why: whySpread(s)}
		if p.Bucket > 0 {
			r.Start = d.v.in.histogram(s)[p.Bucket].Start
		}
		if !last {
			r.End = d.v.in.histogram(s)[layout.Pieces[i+1].Bucket].Start
		}
		for _, n := range p.Nodes {
			r.Nodes = append(r.Nodes, d.v.nodes[n].node.Id)
			if !slices.Contains(before, n) {
				copies++
			}
		}
		ranges = append(ranges, r)
	}
	slices.SortFunc(ranges, func(a, b spread.Range) int { return bytes.Compare(a.Start, b.Start) })
	most := slices.MaxFunc(d.v.nodes, func(a, b *nodeView) int {
		return cmp.Compare(a.cpu.work-layout.Work[d.index[a]], b.cpu.work-layout.Work[d.index[b]])
	})
	return ranges, fmt.Sprintf("%s; a new layout takes %.0f %% of its work to other nodes (splits: %d, moves: %d)",
		most.describeUse(), 100*(1-layout.Work[d.index[most]]/most.cpu.work), splits, copies)
}

// whySpread returns the measurements for which a shard changes.
func whySpread(s *shardView) string {
	n := s.leader
	for _, other := range s.nodes {
		if other.cpu.work*n.cpu.cores > n.cpu.work*other.cpu.cores && other.cpu.cores > 0 {
			n = other
		}
	}
	return fmt.Sprintf("shard %s caused %.0f %% of the work of node %s, which used %.0f %% of its CPU time",
		s.id, 100*s.workAt(n)/n.cpu.work, n.node.Name, 100*min(n.cpu.used, 1))
}
