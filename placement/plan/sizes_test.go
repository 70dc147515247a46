package plan

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/placement/meta"
	"github.com/quorate-db/quorate/placement/metapb"
)

const (
	gib      = 1 << 30
	terabyte = 1_000_000_000_000
)

// sizeWorld is a cluster with three copies in which every split, merge and move completes at once.
type sizeWorld struct {
	t      *testing.T
	nodes  int
	disk   int64
	zones  uint64 // that the nodes are in, in turn; 0 = none
	level  kv.Level
	config kv.ClusterConfig
	shards []*sizedShard // in the order of their keys
}

type sizedShard struct {
	bytes int64
	nodes []uint64 // the first leads
	end   int      // of its keys; 0 = its position plus one
}

// newSizeWorld returns a cluster whose nodes hold so many replicas and bytes on average. Shards differ
// in size by up to a factor of two, and lie on random nodes.
func newSizeWorld(t *testing.T, nodes, replicas int, bytes int64) *sizeWorld {
	w := &sizeWorld{t: t, nodes: nodes, disk: 2 * terabyte, level: kv.Level4, config: kv.DefaultClusterConfig()}
	random := rand.New(rand.NewPCG(1, 2))
	for range nodes * replicas / 3 {
		s := &sizedShard{bytes: int64(float64(bytes/int64(replicas)) * (1 + random.Float64()) / 1.5)}
		for len(s.nodes) < 3 {
			if n := 1 + random.Uint64N(uint64(nodes)); !slices.Contains(s.nodes, n) {
				s.nodes = append(s.nodes, n)
			}
		}
		w.shards = append(w.shards, s)
	}
	return w
}

// input returns what the planner sees. A shard's id is its position plus kv.FirstDataShard.
func (w *sizeWorld) input() Input {
	state := &metapb.State{ClusterId: "c", EntryFormat: uint32(w.level), Config: meta.ConfigToProto(w.config),
		NextShard: uint64(len(w.shards) + 2), NextOrdinal: uint64(w.nodes + 1)}
	in := Input{Now: time.UnixMilli(1e12), Health: map[kv.NodeID]Health{}, Leads: make(map[kv.ShardID]Lead, len(w.shards))}
	for id := uint64(1); id <= uint64(w.nodes); id++ {
		state.Nodes = append(state.Nodes, &metapb.Node{Id: id, Ordinal: id, State: metapb.NodeState_NODE_ACTIVE})
		state.Nodes[id-1].Name = fmt.Sprint("n", id)
		if w.zones > 0 {
			state.Nodes[id-1].Zone = fmt.Sprint("z", id%w.zones)
		}
		in.Health[kv.NodeID(id)] = Health{Liveness: Alive, Steady: true,
			Report: &metapb.NodeReport{Node: id, DiskFreeBytes: w.disk, Disk: &metapb.DiskReport{Size: w.disk}}}
	}
	var start []byte
	for i, s := range w.shards {
		d := &kvpb.ShardDescriptor{Shard: uint64(i) + uint64(kv.FirstDataShard), Generation: 1, Start: start}
		if i < len(w.shards)-1 {
			d.End = binary.BigEndian.AppendUint32(nil, uint32(cmp.Or(s.end, i+1)))
		}
		start = d.End
		replica := &metapb.ReplicaReport{Shard: d.Shard, Incarnation: 1, Role: string(kv.RoleFollower), AppliedIndex: 1, Bytes: s.bytes}
		for _, node := range s.nodes {
			d.Replicas = append(d.Replicas, &kvpb.ReplicaDescriptor{Node: node, Incarnation: 1, Role: kvpb.ReplicaRole_ROLE_VOTER})
			r := in.Health[kv.NodeID(node)].Report
			r.Replicas, r.DiskBytes, r.DiskFreeBytes = append(r.Replicas, replica), r.DiskBytes+s.bytes, r.DiskFreeBytes-s.bytes
		}
		in.Leads[kv.ShardID(d.Shard)] = Lead{Node: kv.NodeID(s.nodes[0]), Term: 1}
		state.Segments = append(state.Segments, &metapb.Segment{Start: d.Start, Shard: d.Shard, Generation: 1})
		state.Shards = append(state.Shards, &metapb.Shard{Current: d, ConfigIndex: 1, State: metapb.ShardState_SHARD_ACTIVE})
	}
	var err error
	if in.State, err = meta.FromProto(state); err != nil {
		w.t.Fatal(err)
	}
	return in
}

// settle carries out plans until there are none, and counts their steps. Only the limits on what runs
// at once are lifted, to save rounds.
func (w *sizeWorld) settle() map[StepKind]int {
	const unlimited = 1 << 20
	done := map[StepKind]int{}
	for range 200 {
		in := w.input()
		v := newClusterView(&in)
		v.cfg.MovesPerNode, v.cfg.MovesPerCluster = unlimited, unlimited
		v.planSplits(unlimited)
		v.planMerges(unlimited)
		if v.planBalance(); len(v.steps) == 0 {
			return done
		}
		after := make([][]*sizedShard, len(w.shards))
		for i := range after {
			after[i] = w.shards[i : i+1]
		}
		for _, step := range v.steps {
			done[step.Kind]++
			i := int(step.Shard - kv.FirstDataShard)
			switch s := w.shards[i]; step.Kind {
			case StepBeginSplit:
				s.bytes /= 2
				after[i] = []*sizedShard{s, {bytes: s.bytes, nodes: slices.Clone(s.nodes)}}
			case StepBeginMerge:
				s.bytes, after[i+1] = s.bytes+w.shards[i+1].bytes, nil
			case StepBeginMove:
				s.nodes[slices.Index(s.nodes, uint64(step.From))] = uint64(step.To)
			}
		}
		w.shards = slices.Concat(after...)
	}
	w.t.Fatalf("the plans do not end: %v", done)
	return nil
}

func (w *sizeWorld) scale(factor float64) {
	for _, s := range w.shards {
		s.bytes = int64(float64(s.bytes) * factor)
	}
}

func (w *sizeWorld) largest() int64 {
	return slices.MaxFunc(w.shards, func(a, b *sizedShard) int { return cmp.Compare(a.bytes, b.bytes) }).bytes
}

// wantEven checks that all nodes have least to most replicas, and replicas and bytes within a tenth of
// the average.
func (w *sizeWorld) wantEven(least, most int64) {
	w.t.Helper()
	replicas, bytes := make([]int64, w.nodes), make([]int64, w.nodes)
	for _, s := range w.shards {
		for _, n := range s.nodes {
			replicas[n-1]++
			bytes[n-1] += s.bytes
		}
	}
	w.t.Logf("%d to %d replicas and %d to %d GiB on a node; the largest shard has %d MiB",
		slices.Min(replicas), slices.Max(replicas), slices.Min(bytes)/gib, slices.Max(bytes)/gib, w.largest()/mib)
	if slices.Min(replicas) < least || slices.Max(replicas) > most {
		w.t.Errorf("want %d to %d replicas", least, most)
	}
	for _, of := range [][]int64{replicas, bytes} {
		sum := int64(0)
		for _, n := range of {
			sum += n
		}
		if spread := slices.Max(of) - slices.Min(of); spread*10*int64(w.nodes) > sum {
			w.t.Errorf("nodes differ by %d, more than a tenth of %d", spread, sum/int64(w.nodes))
		}
	}
}

func TestTerabyteOnEachNode(t *testing.T) {
	for _, nodes := range []int{5, 50, 1000} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			w := newSizeWorld(t, nodes, 6, terabyte/64)
			for range 2 {
				w.settle()
				w.scale(8)
			}
			w.settle()
			w.wantEven(replicasFew, 200)
			if w.largest() > w.config.GrowBytes {
				t.Errorf("a shard has %d bytes", w.largest())
			}
		})
	}
}

// A cluster with many small shards merges them once its upgrade is finalized.
func TestSmallShardsMergeAtLevel4(t *testing.T) {
	w := newSizeWorld(t, 5, 6000, terabyte)
	w.level = kv.Level3
	if done := w.settle(); done[StepBeginMerge] > 0 {
		t.Fatalf("at level 3: %v", done)
	}
	w.level = kv.Level4
	if merges := slices.DeleteFunc(Next(w.input()), func(s Step) bool { return s.Kind != StepBeginMerge }); len(merges) != mergesMost {
		t.Errorf("%d merges at once, want %d", len(merges), mergesMost)
	}
	if done := w.settle(); done[StepBeginSplit] > 0 {
		t.Errorf("merges were undone: %v", done)
	}
	w.wantEven(replicasFew, 200)
}

// Data that grows and shrinks by a tenth, as history does, splits and merges nothing in the end.
func TestSizesComeToRest(t *testing.T) {
	for _, bytes := range []int64{4 * gib, 100 * gib, terabyte} {
		w := newSizeWorld(t, 10, 300, bytes)
		for swing := range 6 {
			if done := w.settle(); swing > 3 && done[StepBeginSplit]+done[StepBeginMerge] > 0 {
				t.Errorf("%d GiB on a node, swing %d: %v", bytes/gib, swing, done)
			}
			w.scale([]float64{1.1, 1 / 1.1}[swing%2])
		}
	}
}

func TestShardsFollowNewNodes(t *testing.T) {
	w := newSizeWorld(t, 3, 40, 200*gib)
	w.settle()
	w.nodes = 30
	w.settle()
	w.wantEven(replicasFew, 100)
}

func TestSplitSize(t *testing.T) {
	for _, c := range []struct {
		name   string
		change func(*sizeWorld)
		want   int64 // MiB
	}{
		{"a share of the node", func(*sizeWorld) {}, 64 << 10 / replicasFew},
		{"a small cluster", func(w *sizeWorld) { w.scale(0.1) }, 256},
		{"a large cluster", func(w *sizeWorld) { w.scale(16) }, 16 << 10},
		{"a lower grow_bytes", func(w *sizeWorld) { w.config.GrowBytes = gib }, 1 << 10},
		{"no grow_bytes", func(w *sizeWorld) { w.config.GrowBytes = 0 }, 256},
		{"another split_bytes", func(w *sizeWorld) { w.config.SplitBytes = 128 * mib }, 128},
		{"no split_bytes", func(w *sizeWorld) { w.config.SplitBytes = 0 }, 0},
		{"before finalizing", func(w *sizeWorld) { w.level = kv.Level3 }, 256},
		{"small disks", func(w *sizeWorld) { w.disk = 10 * gib }, 1 << 10},
	} {
		w := newSizeWorld(t, 3, 1, 0)
		w.shards[0].bytes = 64 * gib
		c.change(w)
		if in := w.input(); NewFigures(&in).SplitBytes != c.want*mib {
			t.Errorf("%s: shards split at %d MiB, want %d", c.name, NewFigures(&in).SplitBytes/mib, c.want)
		}
	}
}

// A new meta leader knows the sizes of only some shards, and would take them for too large.
func TestNoSplitBySizeBeforeAllReports(t *testing.T) {
	w := newSizeWorld(t, 50, 60, 200*gib)
	w.settle()
	in := w.input()
	for id := kv.NodeID(2); id <= 50; id++ {
		in.Health[id] = Health{Liveness: Unheard}
	}
	in.Health[1].Report.Replicas = in.Health[1].Report.Replicas[:10]
	if steps := Next(in); slices.ContainsFunc(steps, func(s Step) bool { return s.Kind == StepBeginSplit }) {
		t.Errorf("planned %v", steps)
	}
}

func TestLargeSplitGetsTime(t *testing.T) {
	w := diskWorld(t, "1", 2000, 2000, 2000)
	shard := kv.FirstDataShard
	w.d.Do(t, &metapb.Command{Body: &metapb.Command_BeginSplit{BeginSplit: &metapb.BeginSplit{Shard: uint64(shard)}}})
	w.in.State = w.d.M.State()
	w.in.Now = time.UnixMilli(w.in.State.Split(shard).SinceMs).Add(2 * splitMax)
	if len(w.planned(StepEndSplit)) != 1 {
		t.Error("the split of a small shard is not given up")
	}
	w.in.replicaReport(w.in.Leads[shard].Node, shard).Bytes = 16 * gib
	if steps := w.planned(StepSplit); len(steps) != 1 || steps[0].Timeout() < time.Hour {
		t.Errorf("the split of a large shard: %v", steps)
	}
}
