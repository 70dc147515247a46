package placement

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/metapb"
)

// reportWork reports as a node of one core, of which the whole key space would need all.
func reportWork(report *metapb.NodeReport) {
	report.Cpu = &metapb.CPUReport{Capacity: 1}
	for _, r := range report.Replicas {
		switch {
		case kv.ShardID(r.Shard) == kv.MetaShard:
		case r.Generation > 1:
			r.Work = 0.5
		default:
			r.Work, r.Histogram = 1, []*metapb.LoadBucket{{Share: 0.5}, {Start: []byte("m"), Share: 0.5}}
		}
		report.Cpu.Used += float64(r.Work)
	}
}

func TestLoopCarriesOutALayoutAndExplainsIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		defer w.stopAll()
		var c *Control
		for id := kv.NodeID(1); id <= 6; id++ {
			c = w.start(id, addresses(1, 2, 3, 4, 5, 6), 6, func(o *Options) { o.SplitPoints, o.Hooks.OnReport = nil, reportWork }).control
		}
		time.Sleep(3 * time.Minute)
		holders := map[uint64]bool{}
		shards := c.Shards(t.Context())
		for _, s := range shards {
			for _, r := range s.Descriptor.Replicas {
				holders[r.Node] = true
			}
		}
		if len(shards) != 2 || string(shards[1].Descriptor.Start) != "m" || len(holders) != 6 {
			t.Errorf("the shards are %v", shards)
		}
		events, err := c.Events(t.Context(), 0, 1000)
		measured := map[string]int{}
		for _, e := range events {
			if strings.Contains(e.Detail, "100 %") {
				measured[e.Kind]++
			}
		}
		if err != nil || measured[eventLoadPlan] != 1 || measured[eventLoadStep] < 4 {
			t.Errorf("events: %v, %v", events, err)
		}
	})
}
