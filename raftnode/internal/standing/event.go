package standing

import "time"

// Event is something that happens to a replica. Its kind names the fields that it uses.
type Event struct {
	Kind     Kind
	Err      error
	Term     uint64
	Doubt    uint64 // the number of a doubt
	Position Position
	Synced   Position
	Time     time.Time
}

// Kind is a kind of event.
type Kind uint8

// The kinds of events.
const (
	Fail           Kind = iota // it stops for good because of Err; only the first counts
	Stall                      // a read or write of its log hangs
	Resume                     // that has returned
	StepAside                  // it has asked another replica to succeed it in Term, and waits until Time
	Lead                       // it leads in Term
	Refuse                     // it has had no room for entries at Time
	Accept                     // it has had room
	BeginInstall               // it installs a snapshot
	EndInstall                 // that is on disk, or has failed
	FindCut                    // at Time, its log ends at Position although it was Synced further
	Append                     // its log now ends at Position
	AppendAlone                // the same, and it is the only voter
	Halt                       // it stops applying entries
	Start                      // Raft starts
	FindCopy                   // a search for a whole copy begins, or has found one
	FindNoCopy                 // it has found none
	MissState                  // Raft cannot start because of Err, and waits for a state
	HaveState                  // it does not wait for one
	BeginDoubt                 // its node learns that it may be an old copy
	LearnLogs                  // the newest log of the other voters ends at Position
	LearnTerms                 // the newest term of the other voters is Term, during Doubt
	DropOwnEntries             // it has removed the entries that it proposed and did not apply
	Settle                     // it has everything that was acknowledged before Doubt
)

// Next returns the standing after an event.
func (s Standing) Next(e Event) Standing {
	switch e.Kind {
	case Fail:
		if s.failure == nil {
			s.failure = boxed(e.Err)
		}
	case Stall:
		s.stalls++
	case Resume:
		s.stalls--
	case StepAside:
		s.left, s.leftTill = e.Term, e.Time
	case Lead:
		s.led = e.Term
	case Refuse:
		if s.refusing.IsZero() {
			s.refusing = e.Time
		}
	case Accept:
		s.refusing = time.Time{}
	case BeginInstall, EndInstall:
		s.installing = e.Kind == BeginInstall
	case FindCut:
		s.cut = &Cut{End: e.Position, Synced: e.Synced, Noticed: e.Time}
	case Append, AppendAlone:
		s.cut = s.cut.appended(e.Position, e.Kind == AppendAlone)
	case Halt, Start:
		s.halted = e.Kind == Halt
	case FindCopy, FindNoCopy:
		s.hopeless = e.Kind == FindNoCopy
	case MissState:
		s.missing = boxed(e.Err)
	case HaveState:
		s.missing = nil
	case BeginDoubt:
		s.doubt, s.newest, s.newestKnown = max(s.doubt, e.Doubt), Position{}, false
	case LearnLogs:
		s.newest, s.newestKnown = e.Position, true
	case LearnTerms:
		s.floor, s.floorDoubt = e.Term, e.Doubt
	case DropOwnEntries:
		s.led = 0
	case Settle:
		s.settled = max(s.settled, e.Doubt)
	}
	return s
}

// boxed keeps a Standing comparable, whatever the type of an error.
func boxed(err error) *error { return &err }

// appended returns what is left of a cut when the log ends at a position. A log that is as new as before
// has everything that the replica acknowledged: its leader has, because the replica votes only for such.
// An only voter is its own leader, so its entries are new ones.
func (c *Cut) appended(end Position, alone bool) *Cut {
	switch {
	case c == nil || c.Lost || end.Before(c.Synced):
		return c
	case alone:
		lost := *c
		lost.Lost = true
		return &lost
	}
	return nil
}
