// Package spread computes where shards should split, and which nodes should hold and lead the pieces,
// so that every node has work in proportion to its capacity. It is pure arithmetic; package plan supplies
// the measurements and the constraints, and takes the steps.
//
// A node's pressure is its work divided by its capacity. The target is the same pressure on all nodes.
// Solve tries a few sizes of pieces, places each set greedily, and
// keeps the layout with the least cost: the imbalance that remains, plus prices for splits and moves.
package spread

import (
	"math"
	"slices"
)

const (
	// uneven is the multiple of the target pressure from which a busy node calls for a new layout.
	uneven = 1.25
	// idleShare is the multiple below which any node does.
	idleShare = 0.55
	// tolerance is the multiple that a layout aims at. The gap keeps small changes of load from moving anything.
	tolerance = 1.05
	// shardPrice is the imbalance that a new shard must remove, as a part of an average node's target. The
	// writes of two shards share no log entries, so up to replicatedPrice is added for work that all replicas do.
	shardPrice      = 0.03
	replicatedPrice = 0.25
	// gainMin is the same for a layout as a whole. Less may be an error of measurement.
	gainMin = 0.1
	// shiftPrice is the same for each unit of work that changes nodes.
	shiftPrice = 0.3
	// reliefMin is the part of its work that at least one busy node must lose.
	reliefMin = 0.1
)

// Cluster is the input of Solve. Nodes and shards are named by their positions.
type Cluster struct {
	Nodes  []Node
	Shards []Shard
	// Floor is the pressure below which spreading is not worth more shards or copies.
	Floor float64
	// MayMove reports whether a piece that is on some nodes may replace one of them.
	MayMove func(p *Piece, from, to int) bool
	// MayLead reports whether a node may lead a piece.
	MayLead func(p *Piece, node int) bool
}

// Node is a machine.
type Node struct {
	Capacity float64 // 0 = it takes no work
	Fixed    float64 // work that belongs to none of the shards
	Busy     bool
}

// Shard is a shard with work.
type Shard struct {
	Nodes   []int     // the first leads
	Copy    float64   // the work of each replica
	Lead    float64   // the further work of the leader
	Buckets []float64 // the shares of the ranges between which it can split
}

// Piece is a range of a shard, and its place.
type Piece struct {
	Shard  int
	Bucket int     // the first
	Share  float64 // of the shard's work
	Nodes  []int   // the first leads
}

// Layout is a placement of all shards.
type Layout struct {
	Pieces []Piece   // by shard and bucket
	Work   []float64 // of each node
}

// Solve returns a layout that relieves busy nodes, or false if none is worth its cost.
func Solve(c *Cluster) (Layout, bool) {
	present := newSearch(c, c.cut(func(*Shard) int { return 1 }))
	var work, capacity, nodes float64
	for i, n := range c.Nodes {
		if n.Capacity > 0 {
			work, capacity, nodes = work+present.work[i], capacity+n.Capacity, nodes+1
		}
	}
	if work == 0 {
		return Layout{}, false
	}
	target := max(work/capacity, c.Floor)
	share := target * capacity / nodes
	overloaded := func(node int) bool { return present.pressure(node) > tolerance*target }
	idle := 0.0
	if target > c.Floor { // all nodes are needed
		idle = idleShare * target
	}
	farOff := func(n int) bool {
		return present.pressure(n) < idle || c.Nodes[n].Busy && present.pressure(n) > uneven*target
	}
	if !slices.ContainsFunc(present.order, farOff) {
		return Layout{}, false
	}
	var best *search
	least, tried := present.imbalance(idle, target)-gainMin*share, 0
	// A grain is the part of an average node's target that one replica of a piece fills.
	for _, grain := range []float64{math.Inf(1), 1, 3. / 4, 1. / 2, 1. / 3, 1. / 5, 1. / 8} {
		pieces := c.cut(func(s *Shard) int {
			if !slices.ContainsFunc(s.Nodes, overloaded) {
				return 1
			}
			return int(math.Round((s.Copy + s.Lead/float64(len(s.Nodes))) / (grain * share)))
		})
		price := share * c.price(pieces)
		if len(pieces) == tried || price >= least {
			continue
		}
		tried = len(pieces)
		s := newSearch(c, pieces)
		s.run(target)
		cost := s.imbalance(idle, target) + price + shiftPrice*s.shifted()
		if cost < least && s.relieves(present) {
			best, least = s, cost
		}
	}
	if best == nil {
		return Layout{}, false
	}
	return Layout{Pieces: rejoin(best.pieces), Work: best.work}, true
}

// price returns the price of the splits that make some pieces.
func (c *Cluster) price(pieces []Piece) (sum float64) {
	for _, p := range pieces {
		if s := &c.Shards[p.Shard]; p.Bucket > 0 {
			replicated := s.Copy / (s.Copy + s.Lead)
			sum += shardPrice + replicatedPrice*replicated*replicated
		}
	}
	return sum
}

// cut divides each shard into at most so many pieces, as evenly as its buckets allow.
func (c *Cluster) cut(count func(*Shard) int) (out []Piece) {
	for i := range c.Shards {
		s := &c.Shards[i]
		piece := Piece{Shard: i, Nodes: slices.Clone(s.Nodes)}
		pieces := float64(count(s))
		left, rest := pieces, 1.0
		for b, share := range s.Buckets {
			// A large bucket uses up several pieces, so that the remaining ones do not become tiny.
			want := max(rest/left, 0.9/pieces)
			if left > 1 && piece.Share+share/2 > want && min(piece.Share, rest-piece.Share) > want/4 {
				out = append(out, piece)
				left, rest = left-1, rest-piece.Share
				piece = Piece{Shard: i, Bucket: b, Nodes: slices.Clone(s.Nodes)}
			}
			piece.Share += share
		}
		piece.Share = rest
		out = append(out, piece)
	}
	return out
}

// rejoin undoes the cuts between neighbours that have ended in the same place.
func rejoin(pieces []Piece) (out []Piece) {
	for _, p := range pieces {
		if last := len(out) - 1; last >= 0 && out[last].Shard == p.Shard && p.IsAt(out[last].Nodes) {
			out[last].Share += p.Share
		} else {
			out = append(out, p)
		}
	}
	return out
}

// IsAt reports whether a piece is on these nodes, and led by the first.
func (p *Piece) IsAt(nodes []int) bool {
	return p.Nodes[0] == nodes[0] && !slices.ContainsFunc(nodes, func(n int) bool { return !slices.Contains(p.Nodes, n) })
}
