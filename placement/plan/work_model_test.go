package plan

import (
	"encoding/binary"
	"math"
	"math/rand/v2"
	"slices"
	"sort"
	"testing"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/placement/internal/spread"
	"github.com/quorate-db/quorate/placement/metapb"
)

const (
	modelKeys  = 1 << 30
	modelRound = 3 * time.Second
)

// requestCost is the work of a unit of load.
type requestCost struct{ each, lead float64 }

var (
	modelWrites = requestCost{each: 0.75, lead: 0.25}
	modelReads  = requestCost{each: 0.15, lead: 0.85}
)

// workWorld is a sizeWorld whose nodes have capacities. Its clients send what they demand, or as much as
// the busiest node can serve. Every measurement is off by up to 5 %.
type workWorld struct {
	*sizeWorld
	now       time.Time
	goal      spread.Goal
	random    *rand.Rand
	cores     func(node uint64) float64
	cost      requestCost
	demand    float64
	below     func(x float64) float64 // the share of the load on that part of the keys, from the first on
	ascending bool
	keyspace  *kvpb.Keyspace // of the first shard
	needed    map[*sizedShard]bool
	steps     []Step
	layouts   int
}

// newWorkWorld returns equal nodes with one shard on the first three, and more uniform load than they can serve.
func newWorkWorld(t *testing.T, nodes int, cost requestCost) *workWorld {
	w := &workWorld{
		sizeWorld: newSizeWorld(t, nodes, 0, 0), now: time.UnixMilli(1e12), random: rand.New(rand.NewPCG(3, 4)),
		cores: func(uint64) float64 { return 1 }, below: func(x float64) float64 { return x },
		cost: cost, demand: math.Inf(1), needed: map[*sizedShard]bool{},
	}
	w.level, w.shards = kv.Level5, []*sizedShard{{bytes: mib, nodes: []uint64{1, 2, 3}, end: modelKeys}}
	w.config.MovesPerCluster = min(max(nodes, 8), kv.MovesPerClusterMax)
	return w
}

func (w *workWorld) start(shard int) int {
	if shard == 0 {
		return 0
	}
	return w.shards[shard-1].end
}

func (w *workWorld) share(start, end int) float64 {
	return w.below(float64(end)/modelKeys) - w.below(float64(start)/modelKeys)
}

func (w *workWorld) work(shard, slot int) float64 {
	share := w.share(w.start(shard), w.shards[shard].end)
	if slot == 0 {
		return share * (w.cost.each + w.cost.lead)
	}
	return share * w.cost.each
}

// serve returns the load that is served, and the share of its capacity that each node uses.
func (w *workWorld) serve() (rate float64, used []float64) {
	used = make([]float64, w.nodes)
	for i, s := range w.shards {
		for slot, node := range s.nodes {
			used[node-1] += w.work(i, slot) / w.cores(node)
		}
	}
	rate = min(w.demand, 1/slices.Max(used))
	for i := range used {
		used[i] *= rate
	}
	return rate, used
}

func (w *workWorld) histogram(shard int, buckets float64) (out []*metapb.LoadBucket) {
	if w.ascending {
		return []*metapb.LoadBucket{{Share: 1, Ascending: true}}
	}
	start, end := w.start(shard), w.shards[shard].end
	for all := w.share(start, end); start < end && all > 0; {
		n := max(1, sort.Search(end-start, func(n int) bool { return w.share(start, start+n+1) > all/buckets }))
		key := binary.BigEndian.AppendUint32(nil, uint32(start))
		out = append(out, &metapb.LoadBucket{Start: key, Share: float32(w.share(start, start+n) / all), OneKey: n == 1})
		start += n
	}
	return out
}

func (w *workWorld) input() Input {
	in := w.sizeWorld.input()
	in.Now, in.Goal = w.now, w.goal
	in.State.Shards()[0].Current.Keyspace = w.keyspace
	rate, used := w.serve()
	noise := func() float64 { return 0.95 + 0.1*w.random.Float64() }
	for i, share := range used {
		report, cores := in.Health[kv.NodeID(i+1)].Report, w.cores(uint64(i+1))
		report.Cpu, report.Replicas = &metapb.CPUReport{Capacity: cores, Used: share * cores * noise()}, nil
	}
	searches := !w.goal.Active() && !w.now.Before(w.goal.NotBefore) // other rounds need no histograms
	for i, s := range w.shards {
		for slot, node := range s.nodes {
			work := rate * w.work(i, slot)
			w.needed[s] = w.needed[s] || work > 0.05*w.cores(node)
			r := &metapb.ReplicaReport{
				Shard: uint64(i) + uint64(kv.FirstDataShard), Incarnation: 1, Generation: 1, Role: string(kv.RoleFollower),
				AppliedIndex: 1, Bytes: s.bytes, Work: float32(work * noise() / 3), Needed: w.needed[s],
			}
			if slot == 0 && used[node-1] > 0.5 && searches {
				r.Histogram = w.histogram(i, 96*work/w.cores(node))
			}
			report := in.Health[kv.NodeID(node)].Report
			report.Replicas = append(report.Replicas, r)
		}
	}
	return in
}

// round plans once, and completes the steps.
func (w *workWorld) round() {
	w.now = w.now.Add(modelRound)
	in := w.input()
	w.goal = Revise(in)
	if w.goal.Made.Equal(w.now) {
		w.layouts++
	}
	in.Goal = w.goal
	after := make([][]*sizedShard, len(w.shards))
	for i := range after {
		after[i] = w.shards[i : i+1]
	}
	for _, step := range Next(in) {
		if step.Shard < kv.FirstDataShard {
			continue
		}
		w.steps = append(w.steps, step)
		i := int(step.Shard - kv.FirstDataShard)
		switch s := w.shards[i]; step.Kind {
		case StepBeginSplit:
			s.bytes /= 2
			after[i] = []*sizedShard{s, {s.bytes, slices.Clone(s.nodes), s.end}}
			s.end = int(binary.BigEndian.Uint32(step.Command.GetBeginSplit().Key))
		case StepBeginMerge:
			s.end, after[i+1] = w.shards[i+1].end, nil
		case StepBeginMove:
			s.nodes[slices.Index(s.nodes, uint64(step.From))] = uint64(step.To)
		case StepTransfer:
			if to := slices.Index(s.nodes, uint64(step.To)); to > 0 {
				s.nodes[0], s.nodes[to] = s.nodes[to], s.nodes[0]
			}
		}
	}
	w.shards = slices.Concat(after...)
}

// settle runs until thirty rounds in which the planner was free to search have brought no step.
func (w *workWorld) settle() {
	w.t.Helper()
	for rounds, quiet := 0, 0; quiet < 30; rounds++ {
		if rounds == 2000 {
			w.t.Fatalf("no rest after %d layouts; the last steps: %v", w.layouts, w.steps[len(w.steps)-5:])
		}
		before := len(w.steps)
		w.round()
		quiet++
		if len(w.steps) > before {
			quiet = 0
		} else if w.now.Before(w.goal.NotBefore) {
			w.now = w.goal.NotBefore
		}
	}
}

func (w *workWorld) count(kind StepKind) (n int) {
	for _, s := range w.steps {
		if s.Kind == kind {
			n++
		}
	}
	return n
}

// wantEven checks that the cluster uses most of its capacity, with few shards.
func (w *workWorld) wantEven(shardsMax int) {
	w.t.Helper()
	_, used := w.serve()
	var busy, cores float64
	for i, share := range used {
		busy, cores = busy+share*w.cores(uint64(i+1)), cores+w.cores(uint64(i+1))
	}
	w.t.Logf("%d layouts, %d moves, %d shards; %.0f %% of the capacity is used, %.0f %% of the idlest node",
		w.layouts, w.count(StepBeginMove), len(w.shards), 100*busy/cores, 100*slices.Min(used))
	if busy/cores < 0.75 || slices.Min(used) < 0.5 || len(w.shards) > shardsMax {
		w.t.Errorf("want at most %d shards, and at least 75 %% and 50 %%", shardsMax)
	}
}
