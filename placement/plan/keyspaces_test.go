package plan

import (
	"testing"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/placement/metapb"
)

func TestNextKeyspace(t *testing.T) {
	at := func(stage kvpb.KeyspaceStage) *kvpb.Keyspace { return &kvpb.Keyspace{Name: "a", Stage: stage} }
	loading, open, dropping := at(kvpb.KeyspaceStage_STAGE_LOADING), at(kvpb.KeyspaceStage_STAGE_OPEN), at(kvpb.KeyspaceStage_STAGE_DROPPING)
	for name, c := range map[string]struct {
		part      *metapb.KeyspacePart
		has, next *kvpb.Keyspace
		reached   bool
	}{
		"new":                    {&metapb.KeyspacePart{Wanted: open}, nil, open, false},
		"after a drop":           {&metapb.KeyspacePart{Wanted: open, Lift: true}, nil, loading, false},
		"recovered without keys": {&metapb.KeyspacePart{Wanted: open, Created: true}, nil, loading, false},
		"recovered":              {&metapb.KeyspacePart{Wanted: open, Created: true}, loading, open, false},
		"being loaded":           {&metapb.KeyspacePart{Wanted: loading}, loading, nil, true},
		"to be dropped":          {&metapb.KeyspacePart{Wanted: dropping}, open, dropping, false},
		"being emptied":          {&metapb.KeyspacePart{Wanted: dropping}, dropping, nil, false},
		"emptied":                {&metapb.KeyspacePart{Wanted: dropping}, nil, nil, true},
	} {
		if next, reached := nextKeyspace(c.part, c.has); next.GetStage() != c.next.GetStage() || reached != c.reached {
			t.Errorf("%s: %v, %t", name, next, reached)
		}
	}
}

func TestALargeKeyspaceIsNotSplit(t *testing.T) {
	w := diskWorld(t, "3", 2000, 2000, 2000)
	d := w.in.State.Shards()[0].Current
	shard := kv.ShardID(d.Shard)
	w.in.replicaReport(w.in.Leads[shard].Node, shard).Bytes = 2 * w.in.State.Config().SplitBytes
	plain := len(w.planned(StepBeginSplit))
	d.Keyspace = &kvpb.Keyspace{Name: "a"}
	if got := w.planned(StepBeginSplit); len(got) != plain-1 {
		t.Errorf("planned %v, and %d splits while the shard was plain", got, plain)
	}
}
