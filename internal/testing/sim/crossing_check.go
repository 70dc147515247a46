package sim

import (
	"cmp"
	"fmt"
	"slices"
)

// checkCrossings reports contradictions between the chains of writers (C11). There must be an
// order of all transactions and reads in which each sees what the one before it left, and which
// agrees with real time. So the graph of "came before" must not have a cycle. Its edges are:
//
//   - from a writer to the next writer of the same key,
//   - from a writer to those who saw what it wrote, and from these to the next writer,
//   - from everything that was answered to everything that was asked for later.
func checkCrossings(list []*crossing) []string {
	g := &crossingGraph{byName: map[string]*crossing{}, chains: map[string][]*crossing{}, edges: map[*crossing][]*crossing{}}
	for _, x := range list {
		g.byName[x.name] = x
	}
	g.findWriters(list)
	if len(g.wrong) == 0 {
		g.link(list)
	}
	if len(g.wrong) == 0 {
		g.findCycle(list)
	}
	return g.wrong[:min(len(g.wrong), violationsMax)]
}

type crossingGraph struct {
	byName map[string]*crossing
	chains map[string][]*crossing // writers of each key, by version
	edges  map[*crossing][]*crossing
	wrong  []string
}

func (g *crossingGraph) violation(format string, args ...any) {
	g.wrong = append(g.wrong, "C11: "+fmt.Sprintf(format, args...))
}

// findWriters makes the chains. A transaction with an unknown outcome was applied if anything
// saw what it wrote; that also tells its version.
func (g *crossingGraph) findWriters(list []*crossing) {
	for _, x := range list {
		for _, at := range x.seen {
			if at.writer == "" {
				continue
			}
			w := g.byName[at.writer]
			switch {
			case w == nil || !slices.Contains(w.writes, at.key):
				g.violation("nothing wrote what %s saw in %s", x, at.key)
			case w.denied:
				g.violation("%s had no effect, as its client was told, but is seen by %s", w, x)
			case w.outcome == unknown:
				w.outcome, w.version = applied, at.version
			case w.version != at.version:
				g.violation("%s is seen at two versions, by %s", w, x)
			}
		}
	}
	for _, x := range list {
		if x.outcome == unknown {
			continue
		}
		for _, key := range x.writes {
			g.chains[key] = append(g.chains[key], x)
		}
	}
	for key, chain := range g.chains {
		slices.SortFunc(chain, func(a, b *crossing) int { return cmp.Compare(a.version, b.version) })
		for i := 1; i < len(chain); i++ {
			if chain[i-1].version == chain[i].version {
				g.violation("%s and %s wrote %s at one version", chain[i-1], chain[i], key)
			}
		}
	}
}

// place returns the place of a writer in a key's chain, -1 for the state before all.
func (g *crossingGraph) place(at sighting) int {
	if at.writer == "" {
		return -1
	}
	return slices.Index(g.chains[at.key], g.byName[at.writer])
}

func (g *crossingGraph) before(a, b *crossing) {
	if a != b {
		g.edges[a] = append(g.edges[a], b)
	}
}

// link adds the edges that the keys tell of.
func (g *crossingGraph) link(list []*crossing) {
	for _, chain := range g.chains {
		for i := 1; i < len(chain); i++ {
			g.before(chain[i-1], chain[i])
		}
	}
	for _, x := range list {
		for _, at := range x.seen {
			chain, i := g.chains[at.key], g.place(at)
			if i >= 0 {
				g.before(chain[i], x)
			}
			if i+1 >= len(chain) {
				if slices.Contains(x.writes, at.key) {
					g.violation("%s is not in the chain of %s", x, at.key)
				}
				continue
			}
			if next := chain[i+1]; slices.Contains(x.writes, at.key) && next != x {
				g.violation("%s wrote %s after %s, which it had not seen", x, at.key, next)
			} else {
				g.before(x, next)
			}
		}
	}
}

// findCycle adds real time and looks for a cycle. Time has one node for each return, which follows
// the one before it; so the number of edges grows with that of the transactions.
func (g *crossingGraph) findCycle(list []*crossing) {
	var answered []*crossing
	for _, x := range list {
		if x.outcome == succeeded {
			answered = append(answered, x)
		}
	}
	slices.SortFunc(answered, func(a, b *crossing) int { return cmp.Compare(a.ret, b.ret) })
	moments := make([]*crossing, len(answered))
	for i, x := range answered {
		moments[i] = &crossing{}
		g.before(x, moments[i])
		if i > 0 {
			g.before(moments[i-1], moments[i])
		}
	}
	for _, x := range list {
		i, _ := slices.BinarySearchFunc(answered, x.call, func(a *crossing, call int64) int { return cmp.Compare(a.ret, call) })
		if i > 0 {
			g.before(moments[i-1], x)
		}
	}
	if cycle := g.cycle(list); len(cycle) > 0 {
		text := ""
		for _, x := range cycle {
			if x.name != "" {
				text += "\n  " + x.String()
			}
		}
		g.violation("no order explains what these saw, each of which came before the next:%s", text)
	}
}

// cycle returns a cycle of the graph, nil if there is none. It searches depth first, without
// recursion: a path may be as long as the history.
func (g *crossingGraph) cycle(list []*crossing) []*crossing {
	const (
		onPath = 1
		done   = 2
	)
	type step struct {
		x    *crossing
		next int // edge
	}
	state := map[*crossing]int{}
	for _, from := range list {
		if state[from] != 0 {
			continue
		}
		path := []step{{x: from}}
		state[from] = onPath
		for len(path) > 0 {
			top := &path[len(path)-1]
			if top.next == len(g.edges[top.x]) {
				state[top.x] = done
				path = path[:len(path)-1]
				continue
			}
			to := g.edges[top.x][top.next]
			top.next++
			switch state[to] {
			case 0:
				state[to] = onPath
				path = append(path, step{x: to})
			case onPath:
				at := slices.IndexFunc(path, func(s step) bool { return s.x == to })
				var cycle []*crossing
				for _, s := range path[at:] {
					cycle = append(cycle, s.x)
				}
				return cycle
			}
		}
	}
	return nil
}
