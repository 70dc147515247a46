package raftnode

import "github.com/quorate-db/quorate/kv"

const (
	// A raise lifts the ceiling to ceilingWindowMs above the leader's clock. A new
	// leader's versions start above the old ceiling, so after a failover they run
	// ahead of the clock by at most the window. Where they are ahead already, a raise
	// leaves only ceilingStepMs above them, so that failovers in quick succession do
	// not add up. Once less than half of either is left, the next entry raises the
	// ceiling on its way.
	ceilingWindowMs = 500
	ceilingStepMs   = 16

	ceilingWindow  = kv.Version(ceilingWindowMs) << 20
	ceilingStep    = kv.Version(ceilingStepMs) << 20
	ceilingLow     = ceilingWindow / 2
	ceilingStepLow = ceilingStep / 2
)

// versions assigns a shard's versions to a leader's entries: strictly growing, near the clock,
// and never above a ceiling that is logged before them. It belongs to the holder of the
// proposer's turn.
type versions struct {
	term    uint64     // in which last and ceiling were learnt
	last    kv.Version // the largest that was assigned or applied
	closed  kv.Version // nothing at or below it may be assigned any more
	ceiling kv.Version // in force once the entries in flight are applied
}

// learn starts anew from what the machine has, for a term or after entries were
// rejected or lost. Assigned versions are not used again.
func (v *versions) learn(term uint64, applied kv.Applied) {
	v.last = max(v.last, applied.LastVersion)
	v.term, v.ceiling = term, applied.Ceiling
}

// stamp returns the stamp of an entry that uses n versions, all above after. If raise is not
// zero, an entry without commands must be logged directly before it to raise the ceiling to that
// value: the shard was idle, and its ceiling is in the past.
func (v *versions) stamp(nowMs int64, n uint64, after kv.Version) (s kv.Stamp, raise kv.Version) {
	now := kv.VersionAt(nowMs)
	first := max(v.last+1, v.closed+1, now, after+1)
	end := first + kv.Version(max(n, 1)) - 1
	if end > v.ceiling {
		// The entry that raises also lifts the last version to the old ceiling.
		first = max(first, v.ceiling+1)
		end = first + kv.Version(max(n, 1)) - 1
		raise = max(now+ceilingWindow, end+ceilingStep)
		v.ceiling = raise
	}
	s = kv.Stamp{Term: v.term, Version: first, NowMs: nowMs}
	if raise == 0 && v.ceiling < max(now+ceilingLow, end+ceilingStepLow) {
		s.Ceiling = max(now+ceilingWindow, end+ceilingStep)
		v.ceiling = s.Ceiling
	}
	v.last = end
	return s, raise
}
