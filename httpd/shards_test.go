package httpd

import (
	"slices"
	"testing"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/api"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// TestSummary has node 3 dead, and a shard for each thing that can be wrong.
func TestSummary(t *testing.T) {
	nodes := []kv.NodeInfo{{ID: 1, Alive: true}, {ID: 2, Alive: true}, {ID: 3}, {ID: 4, Alive: true}}
	shard := func(id uint64, leader kv.NodeID, load float64, on ...uint64) kv.ShardInfo {
		d := &kvpb.ShardDescriptor{Shard: id}
		for _, n := range on {
			d.Replicas = append(d.Replicas, &kvpb.ReplicaDescriptor{Node: n, Role: kvpb.ReplicaRole_ROLE_VOTER})
		}
		return kv.ShardInfo{Descriptor: d, Leader: leader, Reads: load, Keys: 10}
	}
	lost, failed, moving := shard(7, 0, 0, 1, 3), shard(8, 1, 0, 1, 2, 4), shard(9, 1, 0, 1, 2, 4)
	failed.Replicas = []kv.ReplicaInfo{{ID: kv.ServerID{Node: 2}, Failure: "disk"}}
	moving.Change.Kind = kv.OperationMove
	shards := []kv.ShardInfo{
		shard(2, 1, 5, 1, 2, 4), shard(3, 1, 9, 1, 2, 4), shard(4, 1, 7, 1, 2, 4),
		shard(5, 1, 0, 1, 2, 3), shard(6, 3, 0, 1, 2, 3), lost, failed, moving,
	}
	want := api.ShardSummary{Shards: 8, Keys: 80, WithoutQuorum: 1, WithoutLeader: 1, UnderReplicated: 4, FewestReplicas: 1, Changing: 1}
	for top, ids := range map[int][]uint64{1: {7}, 2: {6, 7}, 4: {5, 6, 7, 8}, 5: {5, 6, 7, 8, 9}, 7: {3, 4, 5, 6, 7, 8, 9}, 100: {2, 3, 4, 5, 6, 7, 8, 9}} {
		chosen, sum := summarize(shards, nodes, 3, top)
		var got []uint64
		for _, sh := range chosen {
			got = append(got, sh.Descriptor.Shard)
		}
		if !slices.Equal(got, ids) || *sum != want {
			t.Errorf("top %d: %v, want %v; %+v", top, got, ids, *sum)
		}
	}
}

// TestTopIsSteady has more shards in trouble than are asked for. Small differences of load do not choose
// among them, but a shard that stands out is listed.
func TestTopIsSteady(t *testing.T) {
	var shards []kv.ShardInfo
	for i, load := range []float64{10, 11, 12, 90, 13} {
		shards = append(shards, kv.ShardInfo{Descriptor: &kvpb.ShardDescriptor{Shard: uint64(i + 2)}, Reads: load})
	}
	if chosen, _ := summarize(shards, nil, 3, 2); chosen[0].Descriptor.Shard != 2 || chosen[1].Descriptor.Shard != 5 {
		t.Errorf("chose %v", chosen)
	}
}
