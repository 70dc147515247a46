package plan

import (
	"fmt"

	"github.com/quorate-db/quorate/placement/metapb"
)

// planBoundaries splits the shards that hold an end of a rule's or a keyspace's prefix. It splits at
// the middle one of several, so that both halves can go on at once.
// A shard that is exactly the prefix of a keyspace then becomes one.
func (v *clusterView) planBoundaries() {
	state := v.in.State
	if len(state.Rules()) == 0 {
		return
	}
	v.planKeyspaces()
	under := len(state.Splits())
	for i := 0; i < len(v.shards) && under < splitsAtOnce; i++ {
		s := &v.shards[i]
		if s.busy || s.leader == nil {
			continue
		}
		d := s.record.Current
		key, ends := state.RuleEndsIn(d.Start, d.End)
		if ends == 0 {
			continue
		}
		why := "the prefix of a rule or a keyspace begins or ends in it"
		step := Step{Kind: StepBeginSplit, Shard: s.id, Why: why, Text: fmt.Sprintf("split shard %s: %s", s.id, why),
			Command: &metapb.Command{Body: &metapb.Command_BeginSplit{BeginSplit: &metapb.BeginSplit{
				Shard: d.Shard, Generation: d.Generation, Key: key}}}}
		if v.in.Busy[step.Key()] {
			continue
		}
		s.busy = true
		under++
		v.steps = append(v.steps, step)
	}
}

// freeShards counts the shards that do not begin at an end of a prefix, and so could be merged away.
func (v *clusterView) freeShards() int {
	n := 0
	for i := range v.shards {
		if !v.in.State.IsRuleEnd(v.shards[i].record.Current.Start) {
			n++
		}
	}
	return n
}
