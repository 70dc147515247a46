package meta

import (
	"github.com/quorate-db/quorate/internal/invariants"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/metapb"
)

// draft is the next State while one command builds it. Only its methods change a state.
//
// It begins as a shallow copy, and shares its slices and records with states that readers hold. So a
// method may assign to a field, but must clone a slice or record before it changes that. The draft of
// a refused command is dropped, so a command may refuse after it has made changes.
type draft struct {
	State
	unchanged bool // see noChange
}

// command returns the state after c and the answer to it. The state is s itself if nothing
// changed. At is the entry's time, in milliseconds since the Unix epoch.
func (s *State) command(c *metapb.Command, at int64) (*State, *metapb.Result) {
	next := &draft{State: *s}
	result := next.apply(c, at)
	if result.Error != nil || next.unchanged {
		return s, result
	}
	if invariants.Enabled {
		assertStep(s, &next.State)
	}
	return &next.State, result
}

// noChange returns the result of a command that succeeds with nothing to do. The draft is dropped, so
// that Machine.Changed does not fire.
func (s *draft) noChange(result *metapb.Result) *metapb.Result {
	s.unchanged = true
	return result
}

// assertStep checks the state that a command has made against the state before it.
func assertStep(old, s *State) {
	if err := s.segments.check(); err != nil {
		invariants.Violated("P1", "%v", err)
	}
	if s.nextShard < old.nextShard || s.nextOrdinal < old.nextOrdinal || len(s.nodes) < len(old.nodes) {
		invariants.Violated("P3", "a shard id, an ordinal or the id of a node can be used again")
	}
	for _, was := range old.shards {
		now := s.Shard(kv.ShardID(was.Current.Shard))
		if now != nil && now.NextIncarnation < was.NextIncarnation {
			invariants.Violated("P12", "the next incarnation of shard %d fell from %d to %d",
				was.Current.Shard, was.NextIncarnation, now.NextIncarnation)
		}
	}
	if old.tokens.bootstrapped && !s.tokens.bootstrapped {
		invariants.Violated("P13", "the first token can be created again")
	}
}
