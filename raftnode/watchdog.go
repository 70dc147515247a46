package raftnode

import (
	"slices"
	"time"

	"github.com/quorate-db/quorate/raftnode/internal/adapter"
)

// The library sends heartbeats from goroutines that depend on nothing else. So followers stay with a leader whose
// main loop, machine or proposer is blocked, or whose entries are lost on the way. The watchdog looks only at the
// effect: a leader has work, and applies nothing. That leader asks another voter to stand (R13).

// standstill describes a leader that has work, since its last progress.
type standstill struct {
	term, applied uint64
	since         time.Time
	blamed        bool // the previous check has found that the cause is here
}

// stuckAfter returns how long a replica with work may apply nothing.
func stuckAfter(r *Replica) time.Duration {
	t := &r.host.opts.Timing
	return max(t.WriteDeadline/5, t.Heartbeat) + 3*r.host.lateness(0) + r.farthestVoter(0)
}

// applyHangs reports whether the machine has been applying the same entries for too long. Such a replica would be no
// better as a leader.
func applyHangs(r *Replica) bool {
	began := r.proposer.load.applyBegan.Load()
	return began != nil && time.Since(*began) > stuckAfter(r)
}

// checkLeaders hands over the shards whose leaders are stuck. The caller passes the result to the next call.
func (h *Host) checkLeaders(before map[*Replica]*standstill) map[*Replica]*standstill {
	busy := map[*Replica]*standstill{}
	var overdue []*Replica
	for _, r := range h.sorted() {
		_, term, leads := r.leading()
		if !leads || r.readyTerm.Load() == term && !r.proposer.queue.busy(r.snaps.throttle.on.Load()) {
			continue
		}
		s, applied := before[r], r.machine.Applied().Index
		if s == nil || s.term != term || s.applied != applied {
			s = &standstill{term: term, applied: applied, since: time.Now()}
		} else if time.Since(s.since) >= stuckAfter(r) {
			overdue = append(overdue, r)
		}
		busy[r] = s
	}
	for r, voters := range h.askOtherVoters(overdue) {
		s := busy[r]
		voters = slices.DeleteFunc(voters, func(a voterAnswer) bool { return !a.known })
		inst, _, leads := r.leading()
		blamed := leads && s.causedBy(r, inst, voters)
		// Two checks must agree: all replicas may need long for an entry, and one of them finishes first.
		if blamed && s.blamed {
			r.yield(voters, 1) // it may reach voters that this node does not
			r.logSeldom("this leader commits nothing; asking another replica to take over")
		}
		s.blamed = blamed
	}
	return busy
}

// causedBy reports whether a leader other than r would probably end a standstill.
func (s *standstill) causedBy(r *Replica, inst *adapter.Instance, voters []voterAnswer) bool {
	var best probeResult
	for _, a := range voters {
		best.term, best.last, best.applied = max(best.term, a.term), max(best.last, a.last), max(best.applied, a.applied)
		best.disk = max(best.disk, a.disk)
	}
	switch {
	case r.machine.Applied().Index != s.applied:
		return false
	case best.term > s.term:
		return true
	case min(best.applied, inst.CommitIndex()) > s.applied:
		return true // a new leader may not know yet that what the others have applied is committed
	case applyHangs(r), best.disk >= slowWrite:
		return false // the others need long too; judgeDisk compares disks
	case best.last < inst.CommitIndex():
		return false // none of them could win
	default:
		// Followers that are still receiving entries, or refuse them, would hold up any leader.
		return time.Since(inst.LastReplicated()) >= stuckAfter(r)
	}
}
