package admission

import (
	"cmp"
	"context"
	"time"

	"github.com/quorate-db/quorate/kv"
)

// A refusal is cheapest just before its client would give up. An earlier one brings the client back sooner.
// After a later one the client connects again, which costs several refusals.
const (
	// WaitFirst is how long an ordinary request waits before it is refused, when an overload begins.
	WaitFirst = 1300 * time.Millisecond
	// The wait then grows by waitLonger for each client that is seen to have stayed for its refusal, and shrinks
	// by waitShorter for each that has left.
	waitMin, waitMax        = WaitFirst / 2, 1700 * time.Millisecond
	waitLonger, waitShorter = 4 * time.Millisecond, 16 * time.Millisecond
	// forwardedWait is the wait of a forwarded request, which may have waited at its own node already.
	forwardedWait = 600 * time.Millisecond
	// serviceMax is the time that a request needs after its wait, if its deadline leaves that much.
	serviceMax = 2 * latencyTarget
	// alarmShared is how much earlier or later a wait may end, so that it shares its timer with others.
	alarmShared = 50 * time.Millisecond
)

// NoteRefusal takes a sample of whether clients are still there when their requests are refused.
func (q *Queue) NoteRefusal(clientLeft bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if own := &q.lines[0]; clientLeft {
		own.wait = max(own.wait-waitShorter, waitMin)
	} else {
		own.wait = min(own.wait+waitLonger, waitMax)
	}
}

// alarm ends the waits of requests that have arrived at about the same time. Refusing them together takes less
// CPU time than a timer for each.
type alarm struct {
	at   time.Time
	rung chan struct{}
}

// near returns a channel that is closed within alarmShared of a time.
func (a *alarm) near(at time.Time) <-chan struct{} {
	if early := at.Sub(a.at); early < -alarmShared || early >= alarmShared {
		rung := make(chan struct{})
		a.at, a.rung = at, rung
		time.AfterFunc(time.Until(at), func() { close(rung) })
	}
	return a.rung
}

// lastStart returns the latest time at which it is worth starting a request.
func lastStart(ctx context.Context, r *Request, now time.Time) time.Time {
	ofContext, _ := ctx.Deadline()
	deadline := cmp.Or(r.Deadline, ofContext, now.Add(kv.RequestTimeoutMax))
	return deadline.Add(-min(deadline.Sub(now)/2, serviceMax))
}

// await returns when a request was admitted, or with the reason why it should wait no longer. If rung is nil,
// last comes before the end of the usual wait.
func (q *Queue) await(ctx context.Context, r *Request, w *waiter, rung <-chan struct{}, last time.Time) Reason {
	for {
		var own <-chan time.Time
		if rung == nil {
			own = time.After(min(WaitFirst, time.Until(last)))
		}
		select {
		case <-w.ready:
			return 0
		case <-ctx.Done():
			return ReasonLeft
		case <-rung:
			rung = nil
		case <-own:
		}
		if time.Until(last) <= 0 {
			return ReasonDeadline
		}
		if !q.keepsWaiting(r) {
			return ReasonWait
		}
	}
}

// keepsWaiting reports whether a request waits for longer than usual. The node that has forwarded one
// decides that for itself.
func (q *Queue) keepsWaiting(r *Request) bool {
	switch {
	case r.Forwarded || !r.Waits():
		return false
	case r.Patient || r.Lane == LaneUrgent:
		return true
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	return !q.lineOf(r).shedders.impatient(r.Sender, time.Now())
}
