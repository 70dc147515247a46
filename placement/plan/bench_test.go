package plan

import (
	"fmt"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/placement/meta"
	"github.com/quorate-db/quorate/placement/metapb"
	"github.com/quorate-db/quorate/placement/metatest"
)

const (
	benchNodes  = 1000
	benchShards = 100_000
)

// largeState returns a cluster of 1,000 nodes with 100,000 shards.
func largeState(b *testing.B) *metapb.State {
	s := &metapb.State{ClusterId: "c", NextShard: benchShards + 2, NextOrdinal: benchNodes + 2}
	for i := range uint64(benchNodes) {
		n := metatest.Node(i + 1)
		n.Ordinal, n.State = i+1, metapb.NodeState_NODE_ACTIVE
		s.Nodes = append(s.Nodes, n)
	}
	for i := range uint64(benchShards) {
		d := &kvpb.ShardDescriptor{Shard: i + 2, Generation: 1, Start: fmt.Appendf(nil, "%08d", i), End: fmt.Appendf(nil, "%08d", i+1)}
		if i == 0 {
			d.Start = nil
		}
		if i == benchShards-1 {
			d.End = nil
		}
		s.Segments = append(s.Segments, &metapb.Segment{Start: d.Start, Shard: d.Shard, Generation: 1})
		for r := range uint64(3) {
			// The second and third are where no simple pattern has them.
			node := (i+r*(331+i/benchNodes))%benchNodes + 1
			d.Replicas = append(d.Replicas, &kvpb.ReplicaDescriptor{Node: node, Incarnation: 1, Role: kvpb.ReplicaRole_ROLE_VOTER})
		}
		s.Shards = append(s.Shards, &metapb.Shard{Current: d, ConfigIndex: 1, State: metapb.ShardState_SHARD_ACTIVE, NextIncarnation: 2})
	}
	return s
}

func stateOf(b *testing.B, p *metapb.State) *meta.State {
	s, err := meta.FromProto(p)
	if err != nil {
		b.Fatal(err)
	}
	return s
}

// largeCluster returns the input for largeState with all reports, all of it well.
func largeCluster(b *testing.B, state *metapb.State) Input {
	in := Input{State: stateOf(b, state), Now: time.UnixMilli(1e12), Health: map[kv.NodeID]Health{}, Leads: map[kv.ShardID]Lead{}}
	reports := map[uint64]*metapb.NodeReport{}
	for i := range uint64(benchNodes) {
		reports[i+1] = &metapb.NodeReport{Node: i + 1, DiskBytes: 30 << 30, DiskFreeBytes: 70 << 30}
	}
	for _, h := range state.Shards { // by id, as reports are sorted
		d := h.Current
		for i, r := range d.Replicas {
			report := &metapb.ReplicaReport{Shard: d.Shard, Incarnation: 1, Role: string(kv.RoleFollower), Term: 1, CommitIndex: 1e6, AppliedIndex: 1e6,
				Bytes: 100 << 20, Keys: 1e5, Generation: 1}
			if i == 0 {
				report.Role, report.LeaderReady = string(kv.RoleLeader), true
				report.Leads = &metapb.DescriptorReport{Shard: d, ConfigIndex: 1}
			}
			reports[r.Node].Replicas = append(reports[r.Node].Replicas, report)
		}
		in.Leads[kv.ShardID(d.Shard)] = Lead{Node: kv.NodeID(d.Replicas[0].Node), Term: 1}
	}
	for node, report := range reports {
		in.Health[kv.NodeID(node)] = Health{Liveness: Alive, Report: report, Steady: true}
		in.Members = append(in.Members, kv.Member{ID: kv.ServerID{Node: kv.NodeID(node), Shard: kv.MetaShard, Incarnation: 1}, Voter: node <= 5})
	}
	return in
}

// BenchmarkPlan plans a round for a large cluster: one that is well, one that has
// just lost a node for good, and one that has just got a new one.
func BenchmarkPlan(b *testing.B) {
	large := largeState(b)
	size := proto.Size(large)
	well := largeCluster(b, large)
	dead := well
	dead.Health = map[kv.NodeID]Health{}
	for node, h := range well.Health {
		dead.Health[node] = h
	}
	dead.Health[7] = Health{Liveness: Dead, SilentFor: time.Hour}
	grown := well
	more := proto.CloneOf(large)
	more.Nodes = append(more.Nodes, &metapb.Node{Id: benchNodes + 1, Name: "new", PeerAddress: "new", Ordinal: benchNodes + 1, State: metapb.NodeState_NODE_ACTIVE})
	grown.State = stateOf(b, more)
	grown.Health = map[kv.NodeID]Health{benchNodes + 1: {Liveness: Alive, Steady: true, Report: &metapb.NodeReport{}}}
	for node, h := range well.Health {
		grown.Health[node] = h
	}
	for _, c := range []struct {
		name string
		in   Input
	}{{"well", well}, {"dead", dead}, {"grown", grown}} {
		b.Run(c.name, func(b *testing.B) {
			steps := 0
			for b.Loop() {
				steps = len(Next(c.in))
			}
			b.ReportMetric(float64(steps), "steps")
			b.ReportMetric(float64(size), "state-bytes")
			if (steps == 0) != (c.name == "well") {
				b.Fatalf("%d steps", steps)
			}
		})
	}
}

// BenchmarkPlanRules plans a round for a large cluster in ten zones with 1,000 rules that are all
// new, and finds its problems.
func BenchmarkPlanRules(b *testing.B) {
	large := largeState(b)
	for i, n := range large.Nodes {
		n.Zone = fmt.Sprint("z", i%10)
	}
	for i := range 1000 {
		zones := []string{fmt.Sprint("z", i%10), fmt.Sprint("z", (i+1)%10), fmt.Sprint("z", (i+2)%10)}
		large.Rules = append(large.Rules, &metapb.Rule{Name: fmt.Sprint("r", i), Prefix: fmt.Appendf(nil, "%06d", i),
			Placement: &metapb.PlacementPart{LeaderZones: zones[:1], Zones: zones}})
	}
	for i := 100; i < benchShards; i += 100 { // the shards have split where the prefixes begin
		key := fmt.Appendf(nil, "%06d", i/100)
		large.Shards[i-1].Current.End, large.Shards[i].Current.Start, large.Segments[i].Start = key, key, key
	}
	in := largeCluster(b, large)
	in.Leading = time.Hour
	b.Run("steps", func(b *testing.B) {
		for b.Loop() {
			if len(Next(in)) == 0 {
				b.Fatal("no steps")
			}
		}
	})
	b.Run("problems", func(b *testing.B) {
		for b.Loop() {
			Problems(&in)
		}
	})
}
