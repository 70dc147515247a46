package spread

import (
	"cmp"
	"math"
	"slices"
)

const (
	// stepMin is the part of a node's pressure by which the takers of its work must stay below it.
	stepMin = 0.02
	// takersMax is how many of the idlest nodes are considered for a replica.
	takersMax = 8
	// triesMax bounds the changes that one pass examines.
	triesMax = 2_000_000
)

// search improves a placement by one change after another. Each lowers the sum of work²/capacity over the
// nodes, so a pass ends.
type search struct {
	*Cluster
	pieces  []Piece
	work    []float64
	held    [][]*Piece
	order   []int  // of the nodes with capacity, the idlest first
	wanting []bool // by node: it was idle at the start
	pass    pass
	tries   int
}

// pass is what a search may change. Leaders and followers are first evened out separately, so the result
// is even also if the ratio of their work was estimated badly.
type pass int

const (
	passAll     pass = iota
	passLeaders      // followers count as having no work
	passFollowers
)

// change puts the replica in a slot of a piece on a node, which may be its present one.
type change struct {
	piece    *Piece
	slot, to int
	leads    bool // the replica leads afterwards
}

func newSearch(c *Cluster, pieces []Piece) *search {
	s := &search{Cluster: c, pieces: pieces}
	for i, n := range c.Nodes {
		if n.Capacity > 0 {
			s.order = append(s.order, i)
		}
	}
	s.begin(passAll)
	return s
}

// begin counts the work as a pass sees it, and returns the sum.
func (s *search) begin(p pass) (total float64) {
	s.pass, s.tries = p, triesMax
	s.work, s.held = make([]float64, len(s.Nodes)), make([][]*Piece, len(s.Nodes))
	for i := range s.pieces {
		piece := &s.pieces[i]
		for slot, node := range piece.Nodes {
			s.work[node] += s.weight(piece, slot == 0)
			s.held[node] = append(s.held[node], piece)
		}
	}
	for _, node := range s.order {
		if p != passLeaders {
			s.work[node] += s.Nodes[node].Fixed
		}
		total += s.work[node]
	}
	slices.SortFunc(s.order, s.compare)
	return total
}

func (s *search) weight(p *Piece, leads bool) float64 {
	switch shard := &s.Shards[p.Shard]; {
	case leads:
		return p.Share * (shard.Copy + shard.Lead)
	case s.pass == passLeaders:
		return 0
	default:
		return p.Share * shard.Copy
	}
}

func (s *search) pressure(node int) float64 {
	if s.Nodes[node].Capacity == 0 {
		return 0
	}
	return s.work[node] / s.Nodes[node].Capacity
}

// compare orders nodes by pressure, and then the larger first.
func (s *search) compare(a, b int) int {
	return cmp.Or(cmp.Compare(s.pressure(a), s.pressure(b)), cmp.Compare(s.Nodes[b].Capacity, s.Nodes[a].Capacity), a-b)
}

// imbalance returns the work by which nodes exceed the target, or fall short of the least pressure. What lies
// far off counts several times, because the busiest node limits all clients.
func (s *search) imbalance(least, target float64) (sum float64) {
	const far = 3
	for _, node := range s.order {
		p := s.pressure(node)
		above := (p - uneven*target) * p / (uneven * target)
		sum += s.Nodes[node].Capacity * (max(p-tolerance*target, 0) + far*max(above, least-p, 0))
	}
	return sum
}

// shifted returns the work that has changed nodes.
func (s *search) shifted() (sum float64) {
	for _, p := range s.pieces {
		shard := &s.Shards[p.Shard]
		if p.Nodes[0] != shard.Nodes[0] {
			sum += p.Share * shard.Lead
		}
		for _, node := range p.Nodes {
			if !slices.Contains(shard.Nodes, node) {
				sum += p.Share * shard.Copy
			}
		}
	}
	return sum
}

// relieves reports whether a busy node has clearly less work than before, and the highest pressure has not risen.
func (s *search) relieves(before *search) bool {
	last := len(s.order) - 1
	if s.pressure(s.order[last]) > before.pressure(before.order[last])*(1+stepMin) {
		return false
	}
	return slices.ContainsFunc(s.order, func(n int) bool { return s.Nodes[n].Busy && s.work[n] < (1-reliefMin)*before.work[n] })
}

// run takes work from the nodes above the target, the busiest first.
func (s *search) run(target float64) {
	all := s.begin(passAll)
	done := make([]bool, len(s.Nodes))
	s.wanting = make([]bool, len(s.Nodes))
	for _, node := range s.order {
		s.wanting[node] = s.pressure(node) < idleShare*target
		done[node] = s.pressure(node) <= tolerance*target // it keeps its leaders in the first pass
	}
	for _, p := range []pass{passLeaders, passFollowers, passAll} {
		limit := tolerance * target * s.begin(p) / all
		for i := len(s.order) - 1; i >= 0 && s.tries > 0 && s.pressure(s.order[i]) > limit; i-- {
			node := s.order[i]
			if done[node] {
				continue
			}
			c, found := s.bestFor(node)
			done[node] = !found
			if found {
				s.apply(c)
				i = len(s.order)
			}
		}
		clear(done)
	}
}

// bestFor returns the change with the greatest gain among those that take work from a node.
func (s *search) bestFor(node int) (best change, found bool) {
	most := 0.0
	consider := func(c change) {
		if c.leads && !s.MayLead(c.piece, c.to) {
			return
		}
		if gain := s.gain(c, s.pressure(node)*(1-stepMin)); gain > most {
			best, most = c, gain
		}
	}
	for _, p := range s.held[node] {
		leads := p.Nodes[0] == node
		if leads && s.pass == passFollowers || !leads && s.pass == passLeaders {
			continue
		}
		for slot, from := range p.Nodes {
			if from != node && !leads {
				continue
			}
			if from != node {
				consider(change{p, slot, from, true})
			}
			takers := 0
			for _, to := range s.order {
				if to == node || takers == takersMax {
					break
				}
				s.tries--
				if !slices.Contains(p.Nodes, to) && (!leads || s.MayLead(p, to)) && s.MayMove(p, from, to) {
					consider(change{p, slot, to, leads})
					takers++
				}
			}
		}
	}
	return best, most > 0
}

// shift is the effect of a change on one node.
type shift struct {
	node int
	work float64
}

// shifts returns the effects of a change. Those that are not zero are on different nodes.
func (s *search) shifts(c change) [3]shift {
	p := c.piece
	from, lead := p.Nodes[c.slot], s.weight(p, true)-s.weight(p, false)
	if from == c.to {
		return [3]shift{{c.to, lead}, {p.Nodes[0], -lead}}
	}
	out := [3]shift{{c.to, s.weight(p, c.leads)}, {from, -s.weight(p, c.slot == 0)}}
	if c.leads && c.slot != 0 {
		out[2] = shift{p.Nodes[0], -lead}
	}
	return out
}

// gain returns by how much a change lowers the sum of work²/capacity, or -Inf if it lifts a node above limit.
func (s *search) gain(c change, limit float64) (gain float64) {
	for _, x := range s.shifts(c) {
		before, after, capacity := s.work[x.node], s.work[x.node]+x.work, s.Nodes[x.node].Capacity
		if x.work > 0 && after > limit*capacity {
			return math.Inf(-1)
		}
		if capacity > 0 {
			gain += (before*before - after*after) / capacity
		}
	}
	return gain * s.preference(c)
}

// preference returns a factor for the gain of a change. A copy costs more than a transfer, unless its node
// needs copies anyway. That node should then lead, so that it sends the other copies instead of a busy one.
func (s *search) preference(c change) float64 {
	original := s.Shards[c.piece.Shard].Nodes
	switch {
	case slices.Contains(original, c.to):
		return 1
	case c.leads && s.wanting[c.to], !c.leads && !slices.Contains(original, c.piece.Nodes[0]):
		return 1.1
	default:
		return 0.5
	}
}

func (s *search) apply(c change) {
	for _, x := range s.shifts(c) {
		at, listed := slices.BinarySearchFunc(s.order, x.node, s.compare)
		s.work[x.node] += x.work
		if listed {
			s.order = slices.Delete(s.order, at, at+1)
			at, _ = slices.BinarySearchFunc(s.order, x.node, s.compare)
			s.order = slices.Insert(s.order, at, x.node)
		}
	}
	p := c.piece
	from := p.Nodes[c.slot]
	s.held[from] = slices.DeleteFunc(s.held[from], func(q *Piece) bool { return q == p })
	s.held[c.to] = append(s.held[c.to], p)
	p.Nodes[c.slot] = c.to
	if c.leads {
		p.Nodes[0], p.Nodes[c.slot] = c.to, p.Nodes[0]
	}
}
