package plan

import (
	"testing"

	"github.com/quorate-db/quorate/kv"
)

func TestSplitByLoadNeedsATaker(t *testing.T) {
	for _, c := range []struct {
		name, copies string
		load         float64 // of one shard, in multiples of split_load
		want         int
	}{
		{"every node has a copy", "3", 2, 0},
		{"other nodes are idle", "1", 2, 1},
		{"too much for one core", "3", coreShare + 1, 1},
		{"below the setting", "1", 0.9, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := diskWorld(t, c.copies, 2000, 2000, 2000)
			shard := kv.ShardID(w.in.State.Shards()[0].Current.Shard)
			lead := w.in.Leads[shard]
			lead.Since = w.in.Now.Add(-hotAfter)
			w.in.Leads[shard] = lead
			w.in.replicaReport(lead.Node, shard).Writes = c.load * w.in.State.Config().SplitLoad
			if got := w.planned(StepBeginSplit); len(got) != c.want {
				t.Errorf("planned %v, want %d splits", got, c.want)
			}
		})
	}
}

func TestNoSplitForCoresAmongManyReplicas(t *testing.T) {
	for replicas, want := range map[int]int{replicasFew - 1: 1, replicasFew: 0} {
		in := newSizeWorld(t, 3, replicas, 0).input()
		in.replicaReport(1, kv.FirstDataShard).Writes = (coreShare + 1) * in.State.Config().SplitLoad
		if got := (&planWorld{in: in}).planned(StepBeginSplit); len(got) != want {
			t.Errorf("%d replicas on a node: planned %v, want %d splits", replicas, got, want)
		}
	}
}
