package standing

import "time"

// Verdict is Allowed, or the condition that forbids something.
type Verdict uint8

// The verdicts.
const (
	Allowed     Verdict = iota
	Failed              // it has stopped for good (R12)
	Stalled             // its disk hangs (R13)
	Departed            // another replica stands to succeed it (R13)
	Follows             // it does not lead
	Halted              // it applies no entries while it is repaired (R17)
	Stopped             // it is halted, and has found no whole copy (R17)
	CutShort            // its log has lost entries (R16)
	InDoubt             // it may have forgotten entries (R18)
	Forked              // it is in doubt, and may have proposed entries under indexes that are in use (R18)
	VotedBefore         // it may have forgotten a vote in that term (R18)
)

// Facts are what Raft knows about the replica, and the time. They are read only if a verdict depends on
// them.
type Facts interface {
	// Voters returns the number of voters in the newest configuration.
	Voters() int
	// Leads reports whether the replica leads, and in which term.
	Leads() (term uint64, ok bool)
	Now() time.Time
}

// MaySend decides whether the replica may send and answer messages at all.
func (s *Standing) MaySend() Verdict {
	switch {
	case s.failure != nil:
		return Failed
	case s.stalls > 0:
		return Stalled
	}
	return Allowed
}

// MayTalk decides whether the replica may exchange entries, votes and read indexes.
func (s *Standing) MayTalk(f Facts) Verdict {
	if v := s.MaySend(); v != Allowed || !s.Forked(f) {
		return v
	}
	return Forked
}

// Forked reports whether a doubt began after the replica had led. Its machine may have been put back with
// its memory. Then it has given indexes of its term to entries a second time, and no other replica could
// tell those from the first.
func (s *Standing) Forked(f Facts) bool { return s.InDoubt() && s.led != 0 && f.Voters() > 1 }

// MayServe decides whether the replica may name a leader and keep requests waiting. Raft's main loop may
// wait for the disk, and go on naming a leader that the others have replaced. An only voter always may: no
// other could serve.
func (s *Standing) MayServe(f Facts) Verdict {
	switch {
	case s.stalls > 0 && f.Voters() > 1:
		return Stalled
	case s.stalls > 0:
		return Allowed
	case s.Forked(f):
		return Forked
	case s.left == 0:
		return Allowed
	}
	if term, leads := f.Leads(); leads && term == s.left && f.Now().Before(s.leftTill) {
		return Departed
	}
	return Allowed
}

// MayApply decides whether the replica may apply entries and take snapshots.
func (s *Standing) MayApply() Verdict {
	switch {
	case s.failure != nil:
		return Failed
	case s.halted && s.hopeless:
		return Stopped
	case s.halted:
		return Halted
	}
	return Allowed
}

// MayPropose decides whether the replica may add commands to the log. A log that is not applied cannot be
// truncated.
func (s *Standing) MayPropose(f Facts) Verdict {
	if s.failure != nil {
		return Failed
	}
	if _, leads := f.Leads(); !leads {
		return Follows
	}
	if v := s.MayServe(f); v != Allowed {
		return v
	}
	return s.MayApply()
}

// MayRead decides whether the replica may confirm a linearizable read, and wait until it has applied it.
func (s *Standing) MayRead(f Facts) Verdict {
	if s.failure != nil {
		return Failed
	}
	if v := s.MayServe(f); v != Allowed || !s.halted {
		return v
	}
	if _, leads := f.Leads(); leads {
		return s.MayApply()
	}
	return Allowed
}

// MayAppend decides whether the replica may take entries from a leader. full reports whether the logs of
// its node have passed their budget, and is called only if that matters.
func (s *Standing) MayAppend(full func() bool) Verdict {
	if s.halted && s.hopeless && full() {
		return Stopped
	}
	return Allowed
}

// MayPreVoteFor decides whether a candidate's log has all that the replica may have acknowledged. Raft
// compares it with the voter's own log. Here that is the log from before the cut, or in doubt the newest
// of the other voters.
func (s *Standing) MayPreVoteFor(candidate Position) Verdict {
	switch {
	case s.InDoubt() && (!s.newestKnown || candidate.Before(s.newest)):
		return InDoubt
	case s.cut != nil && !s.cut.Lost && candidate.Before(s.cut.Synced):
		return CutShort
	}
	return Allowed
}

// MayVoteFor decides whether the replica may vote for a candidate in a term.
func (s *Standing) MayVoteFor(candidate Position, term uint64) Verdict {
	if v := s.MayPreVoteFor(candidate); v != Allowed || term > s.floor {
		return v
	}
	return VotedBefore
}

// MayCampaign decides whether the replica may begin an election.
func (s *Standing) MayCampaign() Verdict { return s.MayPreVoteFor(Position{}) }

// MayCampaignIn decides whether the replica may ask for votes in a term, in which it votes for itself.
func (s *Standing) MayCampaignIn(term uint64) Verdict { return s.MayVoteFor(Position{}, term) }
