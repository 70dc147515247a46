package plan

import (
	"strings"
	"testing"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/metapb"
	"github.com/quorate-db/quorate/placement/metatest"
)

func foundAt(level kv.Level) *metapb.Command {
	found := metatest.Found("c", 1, metatest.Node(1))
	found.GetFoundCluster().EntryFormat = uint32(level)
	return found
}

func knows(level kv.Level, liveness Liveness) Health {
	return Health{Liveness: liveness, Report: &metapb.NodeReport{EntryFormat: uint32(level)}}
}

func TestFinalizeNeedsEveryNode(t *testing.T) {
	d := newDriver()
	d.Must(t, foundAt(kv.Level2))
	d.Must(t, metatest.Register("c", metatest.Node(2)))
	in := &Input{State: d.M.State(), Health: map[kv.NodeID]Health{1: knows(kv.LevelNewest, Alive)}}
	for _, tc := range []struct {
		other Health
		want  string
	}{{Health{}, "does not respond"}, {knows(kv.LevelNewest, Dead), "does not respond"}, {knows(kv.Level2, Alive), "upgrade it"}} {
		in.Health[2] = tc.other
		if command, err := Finalize(in); command != nil || kv.CodeOf(err) != kv.CodeConflict || !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%+v: %v, %v", tc.other, command, err)
		}
	}
	in.Health[2] = knows(kv.LevelNewest, Alive)
	if steps := planLevel(in); len(steps) > 0 {
		t.Errorf("the level rises by itself: %v", steps)
	}
	config := in.State.Config()
	config.AutoFinalize = true
	if steps := planLevel(&Input{State: in.State.WithConfig(config), Health: in.Health}); len(steps) != 1 {
		t.Errorf("with auto_finalize: %v", steps)
	}
	command, err := Finalize(in)
	if err != nil {
		t.Fatal(err)
	}
	d.Must(t, command)
	d.Must(t, &metapb.Command{Body: &metapb.Command_AllowEntries{AllowEntries: &metapb.AllowEntries{Format: 1}}}) // it never falls
	in.State = d.M.State()
	if again, err := Finalize(in); again != nil || err != nil || in.State.Level() != kv.LevelNewest {
		t.Errorf("level %d: %v, %v", in.State.Level(), again, err)
	}
}
