package router

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/quorate-db/quorate/internal/admission"
	"github.com/quorate-db/quorate/internal/timing"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// quickMax is how many retries of a request may follow without a pause, because the previous
// attempt revealed the right node.
const quickMax = 3

// largeBytes is the size from which a few writes can fill a queue without overloading the shard. The
// node that took them from its clients bounds their sum.
const largeBytes = 64 << 10

// attempts holds the state of one request, or of one shard's part of it, across its attempts:
// whether one may have been applied, and which node to ask next. One goroutine uses it. Only r
// and op must be set.
type attempts struct {
	r  *Router
	op Op
	// patient is set for a request that waits its turn at a full queue: a write of more than largeBytes, a
	// renewal or revocation of leases, a step of a transaction that holds locks, and what its sender marks.
	patient bool
	// failing means that the latest attempt found no node that serves the shard.
	failing bool

	// doubt means that an attempt of a write may have been applied, or that the latest attempt
	// of a read had no answer.
	doubt      bool
	generation uint64 // the shard generation that the latest attempt of a write names
	doubtful   uint64 // the greatest generation of the attempts in doubt

	first time.Time // when the first attempt failed
	tries int       // attempts that have failed
	quick int       // retries that followed without a pause
	slow  int       // attempts without an answer

	desc      *kvpb.ShardDescriptor // the shard that was asked last
	shard     kv.ShardID            // the shard that the following fields are about
	asked     kv.NodeID             // the node that the latest attempt asked
	hint      kv.NodeID             // the leader, according to that node
	turn      int                   // rotates over the voters
	newLeader bool                  // the latest attempt ended early because another node leads

	silence
	times *retryTimes
}

// silence is what a request knows of nodes that do not answer.
type silence struct {
	sent       time.Time // when the latest attempt at another node began
	silent     kv.NodeID // the latest node that did not answer
	avoidUntil time.Time // until then, silent is asked only if there is no other node
}

// target returns the node to ask for the leader of d. It returns the node of the latest attempt
// only if there is no other.
func (a *attempts) target(d *kvpb.ShardDescriptor) kv.NodeID {
	shard := kv.ShardID(d.Shard)
	if a.shard != shard {
		a.shard, a.asked, a.hint, a.turn = shard, 0, 0, 0
	}
	a.desc, a.newLeader = d, false
	a.asked = a.choose(d, shard)
	a.hint = 0
	return a.asked
}

func (a *attempts) choose(d *kvpb.ShardDescriptor, shard kv.ShardID) kv.NodeID {
	if a.worthAsking(a.hint) {
		return a.hint
	}
	local := a.r.localLeader(shard)
	if local == a.r.self {
		return local
	}
	if cached := a.r.leaders.get(shard); a.worthAsking(cached) {
		return cached
	}
	if a.worthAsking(local) {
		return local
	}
	return a.nextVoter(d)
}

// worthAsking reports whether to ask a node that is said to lead. A node that did not answer a
// moment ago may be down, and the others may not know that yet. For a while the others are
// asked instead, until they name another leader.
func (a *attempts) worthAsking(node kv.NodeID) bool {
	return node != 0 && node != a.asked && !a.avoided(node)
}

func (a *attempts) avoided(node kv.NodeID) bool {
	return node == a.silent && time.Now().Before(a.avoidUntil)
}

// answered records that the latest attempt reached the leader of shard, whatever the answer
// was.
func (a *attempts) answered(shard kv.ShardID, node kv.NodeID) {
	if node != a.r.self {
		a.r.leaders.set(shard, node)
	}
	a.asked, a.failing = 0, false
}

// nextVoter returns the voters in turn. It returns this node only if there is no other: its
// replica is known not to lead.
func (a *attempts) nextVoter(d *kvpb.ShardDescriptor) kv.NodeID {
	for range d.Replicas {
		rep := d.Replicas[a.turn%len(d.Replicas)]
		a.turn++
		node := kv.NodeID(rep.Node)
		if rep.Role != kvpb.ReplicaRole_ROLE_NONVOTER && node != a.r.self && node != a.asked && !a.avoided(node) {
			return node
		}
	}
	if a.asked != 0 {
		return a.asked
	}
	return a.r.self
}

// forward makes an attempt at another node, and ends it early if the shard turns out to have a
// new leader. bytes is the size of the request: a second copy would only queue behind the first.
func (a *attempts) forward(ctx context.Context, d *kvpb.ShardDescriptor, node kv.NodeID, bytes int, attempt func(context.Context) error) error {
	a.sent = time.Now()
	p := a.r.pollLeader(ctx, d, node, a.timeout()+time.Duration(bytes/largeBytes)*time.Second)
	err := attempt(p.ctx)
	a.newLeader = p.stop() && err != nil
	if p.polled && err == nil {
		a.r.searches.postpone(kv.ShardID(d.Shard))
	}
	return err
}

// timeout returns how long the next attempt waits for another node.
func (a *attempts) timeout() time.Duration {
	return a.r.timing.Attempt << min(a.slow, 5)
}

// again decides what follows a failed attempt. It returns nil when it is time for the next
// attempt, or the request's final error.
func (a *attempts) again(ctx context.Context, cause error) error {
	if e := asError(cause); e.Cause == admission.ErrShardFull {
		return a.failure(ctx, e)
	}
	e := a.note(cause)
	if admission.Refused(e) {
		a.r.queue.Lacks(admission.LackPeers)
	}
	if sender, _ := admission.SenderOf(ctx); sender.Waits() {
		a.patient = true
	}
	t := timing.From(ctx)
	pause := a.bookFailure(t, e)
	if !a.mayRetry(e) {
		return a.failure(ctx, e)
	}
	now := time.Now()
	queued := a.patient && e.Code == kv.CodeOverloaded
	if queued { // the node is the right one
		a.hint, a.asked = a.asked, 0
	}
	if a.tries == 0 || queued {
		a.first = now
	}
	a.tries++
	lock := lockIn(e)
	if !a.doubt && e.Cause != errFrozen && lock == nil && now.Sub(a.first) >= a.r.timing.Patience {
		return a.failure(ctx, e)
	}
	if lock != nil && now.Sub(a.first) >= a.r.timing.LockWait {
		a.r.resolveSoon(lock)
	}
	delay := a.delay(e)
	if queued { // each attempt copies the command
		delay += rand.N(2 * a.r.timing.BackoffMax)
	}
	if deadline, ok := ctx.Deadline(); ok && a.tooLate(deadline.Sub(now)-delay, delay) {
		return a.failure(ctx, e)
	}
	if h := a.r.hooks.Retried; h != nil {
		h(a.op, e.Code)
	}
	defer a.bookPause(t, pause)
	if err := a.pause(ctx, e, delay); err != nil {
		if kv.CodeOf(err) == kv.CodeDraining {
			e = kv.AsError(err)
		}
		return a.failure(ctx, e)
	}
	if e.Cause == errFrozen || e.Code == kv.CodeNoReplica {
		a.r.seekAbsorber(ctx, a.desc)
	}
	return nil
}

// tooLate reports whether the time left is too short for another attempt. As long as no attempt
// is in doubt, an attempt that can hardly be answered in time would only make the outcome
// unknown. A retry without a pause is worth it even then.
func (a *attempts) tooLate(left, delay time.Duration) bool {
	return left <= 0 || !a.doubt && delay > 0 && left < a.r.timing.LastAttempt
}

// note records whether an attempt may have been applied, and the leader that its error names.
func (a *attempts) note(cause error) *kv.Error {
	e := asError(cause)
	silent := e.Code == kv.CodeOutcomeUnknown || e.Code == kv.CodeTimeout
	if silent {
		if !a.newLeader { // such an attempt was cut short, so it does not show how slow the cluster is
			a.slow++
		}
		if a.asked != a.r.self {
			avoid := a.r.timing.Attempt
			if time.Since(a.sent) < avoid {
				avoid /= 4 // its connection broke, or there is a new way to it
			}
			a.silent, a.avoidUntil = a.asked, time.Now().Add(avoid)
		}
	}
	switch {
	case a.op == OpRead:
		a.doubt = silent
	case !certain(e):
		a.doubt, a.doubtful = true, max(a.doubtful, a.generation)
	}
	if e.Code == kv.CodeNotLeader {
		a.hint = e.Leader
	}
	if a.asked != 0 && a.asked != a.r.self {
		a.r.leaders.forget(a.shard, a.asked)
	}
	return e
}

// certain reports whether the attempt was certainly not applied. CodeNotLeader and
// CodeNoReplica imply that.
func certain(e *kv.Error) bool {
	if e.Outcome == kv.OutcomeNone {
		return e.Code == kv.CodeNotLeader || e.Code == kv.CodeNoReplica
	}
	return e.Outcome == kv.OutcomeNotApplied
}

// mayRetry reports whether another attempt may succeed. An overload is returned to the
// client, which causes it. But while a write is in doubt, the router retries to learn the
// outcome, and so it does for a patient request.
func (a *attempts) mayRetry(e *kv.Error) bool {
	switch e.Code {
	case kv.CodeNotLeader, kv.CodeNoReplica, kv.CodeWrongShard, kv.CodeUnavailable,
		kv.CodeDraining, kv.CodeOutcomeUnknown, kv.CodeTimeout:
		return true
	case kv.CodeOverloaded:
		return a.patient || a.op == OpWrite && a.doubt
	default:
		return false
	}
}

// delay returns the pause before the next attempt: none if the latest one revealed the right
// node, otherwise a random half to the whole of a time that doubles every second attempt. So
// the pause prolongs an outage by a third at most.
func (a *attempts) delay(e *kv.Error) time.Duration {
	news := e.Code == kv.CodeWrongShard || e.Code == kv.CodeNotLeader && a.worthAsking(a.hint) || a.newLeader
	if news && a.quick < quickMax {
		a.quick++
		return 0
	}
	d := a.r.timing.BackoffMin << min((a.tries-1)/2, 20)
	if a.tries%2 == 0 {
		d += d / 2
	}
	d = min(d, a.r.timing.BackoffMax)
	return d/2 + rand.N(d/2+1)
}

// failure turns the error of the latest attempt into the request's error (invariant 3).
func (a *attempts) failure(ctx context.Context, e *kv.Error) error {
	out := *e
	out.Leader = 0
	switch {
	case a.op == OpWrite && a.doubt:
		out.Outcome = kv.OutcomeUnknown
		if e.Code == kv.CodeCorrupt || e.Code == kv.CodeInternal {
			break // these codes say more than CodeOutcomeUnknown
		}
		out.Code = kv.CodeOutcomeUnknown
		if e.Code != kv.CodeOutcomeUnknown {
			out.Detail = "an attempt had no answer and may have been applied; the latest error: " + e.Error()
		}
	case a.op == OpWrite:
		out.Outcome = kv.OutcomeNotApplied
	default:
		out.Outcome = kv.OutcomeNone
	}
	if a.op == OpRead && e.Code == kv.CodeOutcomeUnknown {
		out.Code = kv.CodeTimeout
	}
	switch out.Code {
	case kv.CodeNotLeader, kv.CodeNoReplica, kv.CodeWrongShard:
		// Nodes use these codes among themselves. For a client they mean that no node served
		// the request.
		out.Code = kv.CodeUnavailable
		out.Detail = "no node could serve the shard; the latest error: " + e.Error()
	}
	if out.Shard == 0 {
		out.Shard = a.shard
	}
	if out.Cause == nil {
		out.Cause = ctx.Err()
	}
	return &out
}

// sleep waits for d. It returns an error if ctx ends or the router closes first.
func (r *Router) sleep(ctx context.Context, d time.Duration) error {
	if d <= 0 {
		if err := ctx.Err(); err != nil {
			return err
		}
		return nil
	}
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-r.handlers.closing:
		return kv.Errorf(kv.CodeDraining, kv.OutcomeNotApplied, "this node is shutting down")
	}
}

// asError returns the kv.Error in err. The end of a context means that there was no answer.
func asError(err error) *kv.Error {
	var e *kv.Error
	if errors.As(err, &e) {
		return e
	}
	if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) {
		return kv.Errorf(kv.CodeOutcomeUnknown, kv.OutcomeUnknown, "no answer: %w", err)
	}
	return kv.AsError(err)
}
