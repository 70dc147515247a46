package router

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/quorate-db/quorate/internal/admission"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// A few requests are enough to find out that a shard is back. So pauses grow by up to crowdPause for each request
// beyond crowdSmall that waits for the same shard, and end when the shard responds to one.
const (
	crowdSmall    = 16
	crowdPause    = 2 * time.Millisecond
	crowdPauseMax = 2 * time.Second
)

// step describes the next attempt at the shard d for the node's admission queue. leader is 0 if it is not known.
func (a *attempts) step(d *kvpb.ShardDescriptor, leader kv.NodeID) admission.Step {
	return admission.Step{
		Shard: kv.ShardID(d.Shard), Idle: a.r.distance(d, a.r.self, leader),
		First: a.tries == 0 && !a.doubt, Failing: a.failing,
	}
}

// unserved reports whether an attempt has failed because no node serves its shard.
func unserved(e *kv.Error) bool {
	return e.Code != kv.CodeOverloaded && e.Cause != errVersionAhead && lockIn(e) == nil
}

// responded reports whether an attempt with this result has reached a working leader.
func responded(err error) bool { return err == nil || admission.Refused(asError(err)) }

// pause waits before the attempt that follows the error e.
func (a *attempts) pause(ctx context.Context, e *kv.Error, delay time.Duration) error {
	a.failing = unserved(e) && (a.failing || delay > 0)
	step := admission.Step{Shard: a.shard, Failing: a.failing}
	if !admission.Refused(e) {
		step.Idle = delay
	}
	visit, _ := admission.Begin(ctx, step) // only a first attempt is refused
	defer visit.End(false)
	crowd, back := visit.Crowd()
	each := crowdPause
	if a.asked != a.r.self && !a.sent.IsZero() {
		// A node that is slow to refuse needs its CPU time for the election.
		each = min(max(each, time.Since(a.sent)), 10*crowdPause)
	}
	if err := a.r.sleep(ctx, delay); err != nil || delay == 0 || crowd <= crowdSmall {
		return err
	}
	longer := rand.N(min(time.Duration(crowd-crowdSmall)*each, crowdPauseMax))
	if deadline, ok := ctx.Deadline(); ok {
		longer = min(longer, (time.Until(deadline)-a.r.timing.LastAttempt)/2)
	}
	select {
	case <-time.After(longer):
	case <-back:
	case <-ctx.Done():
	case <-a.r.handlers.closing:
	}
	return ctx.Err()
}
