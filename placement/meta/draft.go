package meta

import "github.com/quorate-db/quorate/placement/metapb"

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
	return &next.State, result
}

// noChange returns the result of a command that succeeds with nothing to do. The draft is dropped, so
// that Machine.Changed does not fire.
func (s *draft) noChange(result *metapb.Result) *metapb.Result {
	s.unchanged = true
	return result
}
