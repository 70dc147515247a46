package plan

import (
	"slices"
	"testing"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/metapb"
	"github.com/quorate-db/quorate/placement/metatest"
)

// A merge whose right shard is frozen is given up in time even where it began, by the
// clock of the node that led then, an hour from now.
func TestFrozenMergeIsGivenUpWhateverTheClocksSay(t *testing.T) {
	d := active(t)
	d.Must(t, metatest.Merge(2, 3))
	d.Must(t, metatest.Advance(2, 3, metapb.MergeStage_MERGE_ALIGNING, metapb.MergeStage_MERGE_FREEZING, 0))
	m := d.M.State().Merge(2)
	began := time.UnixMilli(m.StageSinceMs).Add(-time.Hour)
	var seen map[ChangeKey]time.Time
	for _, tc := range []struct {
		after time.Duration
		want  bool
	}{{0, false}, {time.Second, false}, {3 * time.Second, true}} {
		now := began.Add(tc.after)
		seen = Underway(seen, d.M.State(), now)
		in := Input{
			State: d.M.State(), Now: now, Health: map[kv.NodeID]Health{}, Leads: map[kv.ShardID]Lead{}, Seen: seen,
		}
		given := false
		for _, s := range Next(in) {
			given = given || s.Kind == StepAdvanceMerge && s.Command.GetAdvanceMerge().To == metapb.MergeStage_MERGE_REFUSING
		}
		if given != tc.want {
			t.Errorf("after %s: given up: %t", tc.after, given)
		}
	}
}

// What hangs is a problem, also where clocks make it look as if it had not begun.
func TestChangesThatTakeLongAreProblems(t *testing.T) {
	splitting, merging := active(t), active(t)
	splitting.Must(t, metatest.Split(3, "t"))
	merging.Must(t, metatest.Merge(2, 3))
	merging.Must(t, metatest.Advance(2, 3, metapb.MergeStage_MERGE_ALIGNING, metapb.MergeStage_MERGE_FREEZING, 0))
	for code, d := range map[string]*driver{"split-slow": splitting, "shard-frozen": merging} {
		var seen map[ChangeKey]time.Time
		began := time.UnixMilli(1)
		for _, after := range []time.Duration{0, 5 * time.Second, 2 * time.Minute} {
			now := began.Add(after)
			seen = Underway(seen, d.M.State(), now)
			in := Input{State: d.M.State(), Now: now, Health: map[kv.NodeID]Health{}, Leads: map[kv.ShardID]Lead{}, Seen: seen}
			told := slices.ContainsFunc(Problems(&in), func(p *metapb.Problem) bool { return p.Code == code })
			if told != (after > time.Minute) {
				t.Errorf("%s after %s: %t", code, after, told)
			}
		}
	}
}

// A shard that is frozen for no known merge goes on, although a replica of it is being moved. The
// shard's leader refuses the new replica until then, so trying that first would take turns with
// nothing else.
func TestStrayFreezeEndsDuringAMove(t *testing.T) {
	d := active(t)
	d.Must(t, metatest.Move(3, 4, 1))
	now := time.UnixMilli(1)
	report := &metapb.NodeReport{Node: 2, Replicas: []*metapb.ReplicaReport{
		{Shard: 2, Incarnation: 1, LeaderReady: true, Term: 1},
		{Shard: 3, Incarnation: 1, LeaderReady: true, Term: 1, FrozenIndex: 9, FrozenInto: 77},
	}}
	arrived := &metapb.NodeReport{Node: 4, Replicas: []*metapb.ReplicaReport{{Shard: 3, Incarnation: d.M.State().Move(3).Add.Incarnation}}}
	in := Input{State: d.M.State(), Now: now,
		Health: map[kv.NodeID]Health{2: {Liveness: Alive, Report: report}, 4: {Liveness: Alive, Report: arrived}},
		Leads:  map[kv.ShardID]Lead{2: {Node: 2, Term: 1}, 3: {Node: 2, Term: 1, FrozenSince: now.Add(-time.Minute)}}}
	i := slices.IndexFunc(Next(in), func(s Step) bool { return s.Key() == shardKey(3) })
	if i < 0 || Next(in)[i].Kind != StepBeginMerge {
		t.Fatalf("shard 3 stays frozen: %v", Next(in))
	}
	d.Must(t, Next(in)[i].Command)
	if m := d.M.State().Merge(3); m.GetFrozenIndex() != 9 || m.Stage != metapb.MergeStage_MERGE_REFUSING {
		t.Errorf("merge %v", m)
	}
}
