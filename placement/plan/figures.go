package plan

import (
	"time"

	"github.com/quorate-db/quorate/kv"
)

// Figures sums up the state of the control plane, as seen by the node that leads the meta
// shard.
type Figures struct {
	Moves, Splits, Merges int // under way
	Operations            int // running
	UnderReplicated       int // shards with fewer living replicas than asked for
	Leaderless            int // shards
	Problems              map[kv.Severity]int
	OldestChange          time.Duration // age of the oldest move, split or merge under way; 0 = none
	OldestOperation       time.Duration // age of the oldest operation that runs; 0 = none
	SplitBytes            int64         // a shard larger than this splits; 0 = never by size
}

// NewFigures returns the figures of an input.
func NewFigures(in *Input) Figures {
	s := in.State
	out := Figures{
		Moves: len(s.Moves()), Splits: len(s.Splits()), Merges: len(s.Merges()), Operations: s.RunningOperations(),
		Problems: map[kv.Severity]int{kv.SeverityCritical: 0, kv.SeverityWarning: 0, kv.SeverityInfo: 0},
	}
	out.OldestChange, out.OldestOperation = s.Ages(in.Now)
	v := newClusterView(in)
	out.SplitBytes = v.sizes.split
	for i := range v.shards {
		shard := &v.shards[i]
		if v.liveVoters(shard) < shard.rule.copies {
			out.UnderReplicated++
		}
		if shard.leader == nil && in.Moving[shard.id] == 0 {
			out.Leaderless++
		}
	}
	for _, p := range Problems(in) {
		out.Problems[kv.Severity(p.Severity)]++
	}
	return out
}

// liveVoters counts the voters of a shard that live and have not failed.
func (v *clusterView) liveVoters(s *shardView) (alive int) {
	for _, r := range s.record.Current.Replicas {
		if n := v.byID[r.Node]; n != nil && n.alive && s.voterOn(r.Node) != nil && v.failure(r.Node, s.id) == "" {
			alive++
		}
	}
	return alive
}
