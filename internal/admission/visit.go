package admission

import (
	"context"
	"time"

	"github.com/quorate-db/quorate/kv"
)

const (
	// idleLong is the expected idle time from which a call counts as waiting.
	idleLong = 20 * time.Millisecond
	// placesMax is how many calls at shards keep their places among the requests in flight. Further ones give
	// theirs up at once, because a burst can fill all places before a shard is known to be silent.
	placesMax = 256
)

// Step describes one attempt of a call at a shard, or one pause between its attempts.
type Step struct {
	Shard kv.ShardID
	// Idle is how long the step takes without any work: its round trips, or its pause.
	Idle time.Duration
	// First is set for a first attempt. No other step is refused.
	First bool
	// Failing is set if the previous attempt found no node that serves the shard.
	Failing    bool
	AnyReplica bool // it needs no leader
	HoldsLocks bool
}

// Visit is a step that is under way. The zero Visit is that of a context without a Call.
type Visit struct {
	call  *Call
	shard *shard
	step  Step
	began time.Time
	waits bool
}

// Begin counts a step of the Call in ctx at its shard. If the step will mostly wait, the call gives up what it
// holds (invariant 5). Unless Begin returns an error, which wraps ErrShardFull, the caller must call End.
func Begin(ctx context.Context, step Step) (Visit, error) {
	c, _ := ctx.Value(callKey{}).(*Call)
	if c == nil || c.Queue == nil {
		return Visit{}, nil
	}
	q, now := c.Queue, time.Now()
	q.mu.Lock()
	defer q.mu.Unlock()
	if c.ended {
		return Visit{}, nil
	}
	s := q.shards.byID[step.Shard]
	if s == nil {
		s = &shard{id: step.Shard, since: now}
		q.shards.byID[s.id] = s
	} else if step.First && q.shards.full(s, c, step, q.limiter.strained(now), now) {
		q.tally.shardFull++
		return Visit{}, &kv.Error{
			Code: kv.CodeOverloaded, Outcome: kv.OutcomeNotApplied, Shard: s.id, Cause: ErrShardFull,
			Detail: "too many requests wait for shard " + s.id.String() + " at this node; see 'quorate problems'",
		}
	}
	v := Visit{call: c, shard: s, step: step, began: now}
	v.waits = step.Failing || step.Idle >= idleLong || s.silent(now)
	q.countLocked(&v, 1)
	if v.waits {
		q.parkLocked(&v, now)
		q.dispatchLocked(now)
	} else if q.shards.total.calls > placesMax {
		parkOnce(c.Place, &c.placeParked)
	}
	if float64(q.shards.total.calls) >= q.limiter.least {
		q.watchLocked(now, sampleEvery)
	}
	return v, nil
}

// parkSilentLocked parks the calls whose shards have fallen silent since they began.
func (q *Queue) parkSilentLocked(now time.Time) {
	for c := range q.shards.working {
		if !c.ended && c.latest.silent(now) {
			q.parkLocked(&Visit{call: c, shard: c.latest}, now)
		}
	}
}

func (q *Queue) countLocked(v *Visit, n int) {
	q.shards.count(v, n)
	if v.waits {
		q.heavy.Store(q.shards.total.bytes > bytesMax/4)
	}
}

// parkLocked lets other requests run in place of one that waits.
//
// A strained node frees the ticket only for an unavailable shard. Requests for others soon need a processor
// again, and their number is the only means to limit that work.
func (q *Queue) parkLocked(v *Visit, now time.Time) {
	c, t := v.call, v.call.Ticket
	parkOnce(c.Place, &c.placeParked)
	parkOnce(c.Memory, &c.memoryParked)
	if t == nil || !t.Held() {
		return
	}
	switch {
	case v.step.Failing || v.shard.unavailable(now):
		t.untimed = true
	case q.limiter.strained(now):
		return
	case v.step.Idle < idleLong && q.limiter.late(): // the shard may be silent because of this node
		return
	}
	t.releaseLocked()
}

// Crowd returns how many calls wait for the visit's unavailable shard, and a channel that is closed when the shard
// responds to one.
func (v *Visit) Crowd() (calls int, back <-chan struct{}) {
	if v.call == nil || !v.step.Failing {
		return 0, nil
	}
	v.call.Queue.mu.Lock()
	defer v.call.Queue.mu.Unlock()
	if !v.shard.unavailable(time.Now()) {
		return 0, nil
	}
	if v.shard.back == nil {
		v.shard.back = make(chan struct{})
	}
	return v.shard.failing, v.shard.back
}

// End ends the step. responded says that the shard's leader has served it.
func (v *Visit) End(responded bool) {
	c, s := v.call, v.shard
	if c == nil {
		return
	}
	q, now := c.Queue, time.Now()
	q.mu.Lock()
	defer q.mu.Unlock()
	q.countLocked(v, -1)
	if responded {
		s.responded = now
		if s.back != nil {
			close(s.back)
			s.back = nil
		}
	}
	if v.waits && c.visits == 0 && !c.ended && c.Ticket != nil { // parallel steps count once
		c.Ticket.idle += min(v.step.Idle, now.Sub(v.began))
	}
}
