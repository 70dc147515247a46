package plan

import (
	"testing"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/meta"
	"github.com/quorate-db/quorate/placement/metapb"
	"github.com/quorate-db/quorate/placement/metatest"
)

// TestReturnOfADeadNode: when its node is back, a replica need not be replaced, unless it
// was taken out already. Then the shard would be left with a voter too few.
func TestReturnOfADeadNode(t *testing.T) {
	d := active(t)
	c := metatest.Move(2, 4, 1)
	c.GetBeginMove().Reason = metapb.MoveReason_MOVE_DEAD
	d.Must(t, c)
	for _, taken := range []bool{false, true} {
		members := []string{"1", "2", "3", "n4.2"}
		if taken {
			members = members[1:]
		}
		d.Reconfigure(t, 2, members...)
		in := Input{State: d.M.State(), Health: map[kv.NodeID]Health{}}
		for id := range kv.NodeID(5) {
			in.Health[id] = Health{Liveness: Alive, Report: &metapb.NodeReport{Node: uint64(id)}}
		}
		v := newClusterView(&in)
		m := in.State.Move(2)
		added := meta.ReplicaOf(in.State.Shard(2).Current, 4)
		if why := v.whyAbandon(v.shard(2), m, added, false); (why == "") != taken {
			t.Errorf("taken out %t: %q", taken, why)
		}
	}
}

// TestReplicaOfACancelledMove: a move was cancelled before the meta shard knew that its replica was a
// member, and the next one goes to the same node. That node can only create the new replica after the
// old one was taken out.
func TestReplicaOfACancelledMove(t *testing.T) {
	d := active(t)
	d.Must(t, metatest.Move(2, 4, 1))
	d.Reconfigure(t, 2, "1", "2", "3", "n4.1")
	in := Input{State: d.M.State(), Health: map[kv.NodeID]Health{}}
	v := newClusterView(&in)
	s, m := v.shard(2), in.State.Move(2)
	s.leader = v.byID[2]
	v.carryMove(s, m)
	if len(v.steps) != 1 || v.steps[0].Kind != StepRemoveReplica || v.steps[0].Server.Incarnation != 1 || m.Add.Incarnation != 2 {
		t.Errorf("%+v for %v", v.steps, m)
	}
}

// TestRebalanceWithTooFewNodes: a rebalance ends although no node can take the replicas that shards
// lack. While moves are under way, they may make a place.
func TestRebalanceWithTooFewNodes(t *testing.T) {
	for _, moving := range []bool{false, true} {
		d := active(t)
		d.Must(t, &metapb.Command{Body: &metapb.Command_BeginRebalance{BeginRebalance: &metapb.BeginRebalance{}}})
		if moving {
			d.Must(t, metatest.Move(2, 4, 1))
		}
		in := Input{State: d.M.State(), Health: map[kv.NodeID]Health{}}
		for _, n := range in.State.Nodes() {
			in.Health[kv.NodeID(n.Id)] = Health{Liveness: Alive, Report: &metapb.NodeReport{Node: n.Id}}
		}
		v := newClusterView(&in)
		v.waiting = 1
		v.endRebalance()
		if ends := len(v.steps) == 1 && v.steps[0].Kind == StepEndOperation; ends == moving {
			t.Errorf("with a move under way %t: %+v", moving, v.steps)
		}
	}
}

// TestMergeWaitsForNoVote: a copy gets its vote when there are enough of them, which a merge would
// prevent. So the merge ends.
func TestMergeWaitsForNoVote(t *testing.T) {
	for _, shard := range []uint64{2, 3} {
		d := active(t)
		d.Must(t, metatest.Merge(2, 3))
		d.Reconfigure(t, 5-shard, "2")
		d.Reconfigure(t, shard, "1", "n2")
		in := Input{State: d.M.State(), Health: map[kv.NodeID]Health{}}
		for _, n := range in.State.Nodes() {
			in.Health[kv.NodeID(n.Id)] = Health{Liveness: Alive, Report: &metapb.NodeReport{Node: n.Id}}
		}
		v := newClusterView(&in)
		v.align(in.State.Merge(2), v.shard(2), v.shard(3))
		if len(v.steps) != 1 || v.steps[0].Command.GetAdvanceMerge().GetTo() != metapb.MergeStage_MERGE_ENDED {
			t.Errorf("a copy of shard %d has no vote: %v", shard, v.steps)
		}
	}
}

// The move of a large shard waits for a target that restarts, but not beyond dead_grace.
func TestMoveWaitsForItsTarget(t *testing.T) {
	for _, c := range []struct {
		bytes  int64
		silent time.Duration
		waits  bool
	}{{mib, DeadAfter, false}, {10 * gib, time.Minute, true}, {10 * gib, 6 * time.Minute, false}} {
		d := active(t)
		d.Must(t, metatest.Move(2, 4, 1))
		in := Input{State: d.M.State(), Health: map[kv.NodeID]Health{4: {Liveness: Dead, SilentFor: c.silent}}}
		v := newClusterView(&in)
		v.shard(2).bytes = c.bytes
		if why := v.whyAbandon(v.shard(2), in.State.Move(2), nil, false); (why == "") != c.waits {
			t.Errorf("%d bytes, silent for %s: %q", c.bytes, c.silent, why)
		}
	}
}
