package raftnode

import (
	"sync/atomic"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/internal/adapter"
	"github.com/quorate-db/quorate/raftnode/internal/standing"
)

// standingCell holds a replica's current standing. The zero value holds that of a healthy replica.
type standingCell struct {
	current atomic.Pointer[standing.Standing]
}

// healthy is read-only.
var healthy standing.Standing

// get returns the current standing, which never changes.
func (c *standingCell) get() *standing.Standing { return orHealthy(c.current.Load()) }

func orHealthy(s *standing.Standing) *standing.Standing {
	if s == nil {
		return &healthy
	}
	return s
}

// note applies an event, and reports whether that has changed the standing.
func (c *standingCell) note(e standing.Event) bool {
	for {
		stored := c.current.Load()
		next := orHealthy(stored).Next(e)
		if next == *orHealthy(stored) {
			return false
		}
		changed := next // only a change allocates
		if c.current.CompareAndSwap(stored, &changed) {
			return true
		}
	}
}

// on applies an event that has no fields.
func (c *standingCell) on(kind standing.Kind) { c.note(standing.Event{Kind: kind}) }

// failure returns why the replica has stopped for good, nil if it has not.
func (r *Replica) failure() error { return r.standing.get().Failure() }

// mute reports whether the replica sends no messages and answers none (R12, R13).
func (c *standingCell) mute() bool { return c.get().MaySend() != standing.Allowed }

// facts implements standing.Facts.
type facts struct{ r *Replica }

func (f facts) Voters() int    { return voters(f.r.members()) }
func (f facts) Now() time.Time { return time.Now() }

func (f facts) Leads() (uint64, bool) {
	_, term, leads := f.r.leading()
	return term, leads
}

// refusal returns the error for a verdict about a request or a vote, nil if it is standing.Allowed.
func (r *Replica) refusal(v standing.Verdict) error {
	unavailable := func(format string) error {
		return withShard(r.id, kv.Errorf(kv.CodeUnavailable, kv.OutcomeNotApplied, format, r.id))
	}
	switch v {
	case standing.Allowed:
		return nil
	case standing.Failed:
		return r.errStopped()
	case standing.CutShort:
		return unavailable("replica %s has lost the end of its log, and votes only for replicas that have it")
	case standing.InDoubt:
		return unavailable("replica %s may have forgotten entries, and votes only for the newest log of all voters")
	case standing.VotedBefore:
		return unavailable("replica %s may have forgotten a vote in that term")
	case standing.Halted, standing.Stopped:
		if cause := r.damage(); cause != nil && v == standing.Stopped {
			return withShard(r.id, kv.Errorf(kv.CodeCorrupt, kv.OutcomeNotApplied,
				"shard %s has stopped at damaged data, and no whole copy can be reached: %w", r.id.Shard, cause))
		}
		return unavailable("replica %s is being repaired")
	default: // another replica can serve
		return r.errNotLeader()
	}
}

// mayTalkTo returns an error if the replica must not exchange messages with those of another node.
func (r *Replica) mayTalkTo(node kv.NodeID) error {
	if r.standing.get().MayTalk(facts{r}) != standing.Allowed {
		return adapter.MuteError(r.id)
	}
	return r.host.vouchedBy(node)
}

func (p position) forStanding() standing.Position {
	return standing.Position{Term: p.term, Index: p.index}
}
