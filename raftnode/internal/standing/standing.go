// Package standing decides what a replica may do. A Standing is an immutable value: events lead from one
// to the next, and its methods answer whether the replica may send, vote, stand, propose, read or apply.
// The package has no goroutine, clock or disk.
//
// The table has the rules R12, R13 and R16 to R18 of package raftnode. "no" is a refusal.
//
//	condition   send  talk  propose  read  apply  append  campaign  vote
//	Failed      no    no    no       no    no     -       -         -
//	Stalled     no    no    no(1)    no(1) -      -       -         -
//	Departed    -     -     no       no    -      -       -         -
//	Halted      -     -     no       no(2) no     -       -         -
//	Stopped     -     -     no       no(2) no     no(3)   -         -
//	CutShort    -     -     -        -     -      -       no        no(4)
//	InDoubt     -     -     -        -     -      -       no        no(4)
//	Forked      -     no    no       no    -      -       no        no(4)
//	VotedBefore -     -     -        -     -      -       no(5)     no(5)
//
//	(1) Unless it is the only voter.
//	(2) If it leads. A follower's read waits for the repair.
//	(3) If the logs of its node are full.
//	(4) Unless the candidate's log has all that the replica may have acknowledged.
//	(5) In the terms in which it may have voted.
//
// Votes and appends are messages, so a replica that may not talk takes no part in them either.
package standing

import "time"

// Position is where a log ends.
type Position struct{ Term, Index uint64 }

// Before compares logs as Raft does.
func (p Position) Before(q Position) bool {
	return p.Term < q.Term || p.Term == q.Term && p.Index < q.Index
}

// Standing is the condition of a replica. The zero value is that of a healthy one. Values can be compared.
type Standing struct {
	failure *error // R12

	// R13:
	stalls   int       // reads and writes of the log that hang
	left     uint64    // the term in which it has asked another replica to stand
	leftTill time.Time // that request expires, because the successor may crash

	refusing   time.Time // since when it has had no room for entries; zero if it has
	installing bool      // it has the state of a snapshot that is not on disk yet

	cut *Cut // R16

	// R17:
	halted   bool   // committed entries are not applied until Raft starts again
	hopeless bool   // the last search found no whole copy
	missing  *error // why Raft cannot start before a state has arrived

	// R18. Doubts are numbered from 1.
	doubt, settled uint64
	newest         Position // of the logs of all other voters
	newestKnown    bool
	floor          uint64 // the newest term in which it may have cast a vote that it has forgotten
	floorDoubt     uint64 // the doubt in which that was found
	led            uint64 // the newest term in which it has led, since it last dropped its own entries
}

// Cut describes a log that ends before what had been synced to it.
type Cut struct {
	End, Synced Position
	Noticed     time.Time
	Lost        bool // no node can send the rest
}

// Failure returns why the replica has stopped for good, nil if it has not.
func (s *Standing) Failure() error { return errorAt(s.failure) }

// MissingState returns why Raft cannot start before a state has arrived, nil if it can.
func (s *Standing) MissingState() error { return errorAt(s.missing) }

func errorAt(p *error) error {
	if p == nil {
		return nil
	}
	return *p
}

// Halted reports whether committed entries are skipped because the state is damaged.
func (s *Standing) Halted() bool { return s.halted }

// Hopeless reports whether the last search for a whole copy found none.
func (s *Standing) Hopeless() bool { return s.hopeless }

// Installing reports whether the replica has a state that it must not acknowledge yet.
func (s *Standing) Installing() bool { return s.installing }

// RefusingSince returns since when the replica has had no room for entries, zero if it has room.
func (s *Standing) RefusingSince() time.Time { return s.refusing }

// Cut returns what the log has lost, false if it has all that was synced to it.
func (s *Standing) Cut() (Cut, bool) {
	if s.cut == nil {
		return Cut{}, false
	}
	return *s.cut, true
}

// InDoubt reports whether the replica may have forgotten entries and votes.
func (s *Standing) InDoubt() bool { return s.settled < s.doubt }

// KnowsFloor reports whether the other voters have named their terms during a doubt.
func (s *Standing) KnowsFloor(doubt uint64) bool { return s.floorDoubt == doubt }

// Led returns the newest term of which the replica may have entries that it proposed, 0 if there is none.
func (s *Standing) Led() uint64 { return s.led }
