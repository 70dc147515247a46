package placement

import (
	"testing"

	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/placement/metapb"
	"github.com/quorate-db/quorate/placement/metatest"
)

func TestProgressOfACopy(t *testing.T) {
	leader := &metapb.ReplicaReport{CommitIndex: 200, Bytes: 1000}
	for want, replica := range map[float64]*metapb.ReplicaReport{
		0:    nil, // not made yet
		0.25: {Received: 250, AppliedIndex: 100},
		1:    {Received: 1100}, // sizes are approximate
		0.5:  {AppliedIndex: 100},
	} {
		if got := progress(replica, leader); got != want {
			t.Errorf("%v: %v, want %v", replica, got, want)
		}
	}
	if got := progress(&metapb.ReplicaReport{Received: 1}, nil); got != 0 {
		t.Errorf("without a leader: %v", got)
	}
}

// The shards that splits have made may report in any order.
func TestEveryKeyHasOneShardDuringSplits(t *testing.T) {
	parts := []*kvpb.ShardDescriptor{
		metatest.Descriptor(2, 3, "", "c", 1, 2, 3), metatest.Descriptor(5, 3, "c", "g", 1, 2, 3), metatest.Descriptor(4, 2, "g", "m", 1, 2, 3),
	}
	for _, order := range [][]int{{0, 1, 2}, {0, 2, 1}, {1, 0, 2}, {1, 2, 0}, {2, 0, 1}, {2, 1, 0}} {
		d := newDriver()
		d.Activate(t)
		d.Must(t, metatest.Allocate(2))
		for _, i := range order {
			if d.Must(t, metatest.Report(&metapb.DescriptorReport{Shard: parts[i], ConfigIndex: 2})).Accepted != 1 {
				t.Fatalf("%v: report %d was not accepted", order, i)
			}
			shards, end := partition(d.M.State()), ""
			for _, s := range shards {
				if string(s.Start) != end {
					t.Errorf("%v after %d: a gap or an overlap at %q: %v", order, i, end, shards)
				}
				end = string(s.End)
			}
			if end != "" || len(shards) != len(d.M.State().Shards()) {
				t.Errorf("%v after %d: %v", order, i, shards)
			}
		}
	}
}
