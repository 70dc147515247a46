package plan

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/placement/metapb"
)

func TestWorkEndsEvenAndAtRest(t *testing.T) {
	for name, change := range map[string]func(*workWorld){
		"writes":  func(*workWorld) {},
		"reads":   func(w *workWorld) { w.cost = modelReads },
		"skewed":  func(w *workWorld) { w.below = math.Sqrt },
		"unequal": func(w *workWorld) { w.cores = func(node uint64) float64 { return float64(2 + node%3) } },
	} {
		for _, nodes := range []int{4, 5, 9, 50, 1000} {
			if nodes == 1000 && name != "unequal" && testing.Short() {
				continue
			}
			t.Run(fmt.Sprint(name, " on ", nodes), func(t *testing.T) {
				w := newWorkWorld(t, nodes, modelWrites)
				change(w)
				w.settle()
				w.wantEven(2 * nodes)
			})
		}
	}
}

func TestNewNodesGetWorkInOneLayout(t *testing.T) {
	for cost, shards := range map[requestCost]int{modelWrites: 3, modelReads: 9} {
		for _, zones := range []uint64{0, 3} {
			w := newWorkWorld(t, 3, cost)
			w.zones = zones
			w.settle()
			if len(w.steps) > 0 {
				t.Fatalf("every node has a copy, yet: %v", w.steps)
			}
			w.nodes = 9
			w.settle()
			w.wantEven(shards)
			if w.layouts != 1 || w.count(StepBeginMove) > 2*shards+2 {
				t.Errorf("%d zones: %d layouts, with the steps %v", zones, w.layouts, w.steps)
			}
			for _, s := range w.steps {
				if !s.ForGoal || !strings.Contains(s.Text, "shard 2 caused 100 % of the work of node n1") {
					t.Errorf("%d zones: a step without its measurements: %s", zones, s)
				}
			}
		}
	}
}

func TestLayoutKeepsZones(t *testing.T) {
	w := newWorkWorld(t, 12, modelReads)
	w.zones, w.config.LeaderZone = 3, "z1"
	w.settle()
	for _, s := range w.steps {
		if s.Kind != StepBeginSplit && s.Kind != StepBeginMerge && s.From%3 != s.To%3 {
			t.Errorf("leaves its zone: %s", s)
		}
	}
	if rate, _ := w.serve(); rate < 3.4 {
		t.Errorf("four nodes in the leader zone serve %.1f times as much as one", rate)
	}
}

func TestPlannerFollowsLoadThatMoves(t *testing.T) {
	w := newWorkWorld(t, 9, modelWrites)
	for i, from := range []float64{0.1, 0.8, 0.4, 0.1} {
		w.below = func(x float64) float64 { return min(max((x-from)/0.05, 0), 1) }
		w.settle()
		w.wantEven(6 * (i + 1))
	}
}

func TestRestlessLoadIsFollowedEverLess(t *testing.T) {
	w := newWorkWorld(t, 9, modelWrites)
	const rounds = int(time.Hour / modelRound)
	for i := range rounds {
		w.below = func(x float64) float64 { return min(max(x*float64(rounds)-float64(i), 0), 1) }
		w.round()
	}
	if w.layouts > 20 {
		t.Errorf("%d layouts in an hour", w.layouts)
	}
}

func TestShardsOfAPeakLastUntilTheNext(t *testing.T) {
	w := newWorkWorld(t, 9, modelReads)
	w.settle()
	w.steps = nil
	for _, w.demand = range []float64{0, math.Inf(1), 0} {
		w.settle()
	}
	if len(w.steps) > 0 {
		t.Errorf("between peaks: %v", w.steps)
	}
	clear(w.needed)
	w.settle()
	if len(w.shards) != 1 {
		t.Errorf("%d shards remain after the last peak", len(w.shards))
	}
}

func TestNoSplitForWork(t *testing.T) {
	for name, change := range map[string]func(*workWorld){
		"nodes have room":   func(w *workWorld) { w.demand = 0.6 },
		"split_load is 0":   func(w *workWorld) { w.config.SplitLoad = 0 },
		"split_load is set": func(w *workWorld) { w.config.SplitLoad = 20000 },
		"no balancing":      func(w *workWorld) { w.config.AutoBalance = false },
	} {
		w := newWorkWorld(t, 9, modelWrites)
		change(w)
		w.settle()
		if len(w.steps) > 0 {
			t.Errorf("%s: %v", name, w.steps)
		}
	}
}

func TestOwnSplitLoadSplitsOnIdleNodes(t *testing.T) {
	w := newWorkWorld(t, 9, modelWrites)
	w.demand, w.config.SplitLoad = 0.01, 100
	in := w.input()
	in.replicaReport(1, kv.FirstDataShard).Writes = 101
	if steps := (&planWorld{in: in}).planned(StepBeginSplit); len(steps) != 1 {
		t.Errorf("planned %v", steps)
	}
}

func TestGoalThatCannotBeReachedEnds(t *testing.T) {
	w := newWorkWorld(t, 9, modelWrites)
	for range 5 {
		w.now = w.now.Add(modelRound)
		w.goal = Revise(w.input())
	}
	stalled, died := w.input(), w.input()
	stalled.Now = stalled.Now.Add(goalStalled)
	died.Health[9] = Health{Liveness: Dead}
	for i, in := range []Input{stalled, died} {
		if g := Revise(in); !in.Goal.Active() || g.Active() {
			t.Errorf("case %d: the goal %v became %v", i, in.Goal, g)
		}
	}
}

func TestIndivisibleLoadIsReportedAndLeftAlone(t *testing.T) {
	for code, change := range map[string]func(*workWorld){
		"hot-key":        func(w *workWorld) { w.below = func(x float64) float64 { return 0.02*x + 0.98*math.Round(x) } },
		"ascending-keys": func(w *workWorld) { w.ascending = true },
		"keyspace-busy":  func(w *workWorld) { w.keyspace = &kvpb.Keyspace{Name: "k"} },
	} {
		w := newWorkWorld(t, 9, modelWrites)
		change(w)
		w.settle()
		if len(w.steps) > 0 {
			t.Errorf("%s: %v", code, w.steps)
		}
		for demand, want := range map[float64]int{0.5: 0, 2: 2} {
			w.demand = demand
			in := w.input()
			in.Health[2].Report.Problems = []*metapb.Problem{{Code: "overloaded", Help: "add nodes"}}
			found := slices.DeleteFunc(Problems(&in), func(p *metapb.Problem) bool { return p.Code != code && !strings.Contains(p.Help, code) })
			if len(found) != want {
				t.Errorf("%s, with a demand of %v: %v", code, demand, found)
			}
		}
	}
}
