package admission

import (
	"cmp"
	"context"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate-db/quorate/kv"
)

const (
	// WaitMax is how long an ordinary request waits before it is refused. A refusal at once would cost
	// more: its client would be back sooner.
	WaitMax = 1300 * time.Millisecond
	// forwardedWaitMax is the same for a forwarded request, whose node waits two seconds for the response.
	forwardedWaitMax = time.Second
	// serviceMax is the time that a request needs after its wait, if its deadline leaves that much.
	serviceMax = 2 * latencyTarget
	// epoch is the least time for which an admitted request counts (invariant 3).
	epoch = time.Second

	sampleEvery = 50 * time.Millisecond
	sampleSoon  = 2 * time.Millisecond
)

// Request is what a queue needs to know of a request.
type Request struct {
	Sender
	Cost      int
	Forwarded bool      // by another node
	Deadline  time.Time // if it is not that of the context
}

// Queue admits the work that a node does for clients. It is safe for concurrent use. A nil Queue admits
// everything at once.
type Queue struct {
	yield func() // returns when all that is runnable has had its turn

	waiters sync.Pool

	mu      sync.Mutex
	lines   [2]line // for the node's clients, and for forwarded requests
	limiter limiter
	epoch   uint64
	epochAt time.Time
	tally   tally

	timer  *time.Timer
	due    time.Time // of the next sample; zero if there is none
	closed bool
}

// line holds the requests of one origin.
type line struct {
	running [2]int       // their cost: of this epoch, and of the one before
	waiting atomic.Int32 // changed under Queue.mu
	flows   flow
}

func (l *line) cost() int { return l.running[0] + l.running[1] }

// New returns a Queue. The caller must call Close.
func New() *Queue {
	return &Queue{yield: runtime.Gosched, limiter: newLimiter(runtime.GOMAXPROCS(0))}
}

// Close stops the queue's timer. Requests that wait, and later ones, are admitted.
func (q *Queue) Close() {
	if q == nil {
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.closed = true
	if q.timer != nil {
		q.timer.Stop()
	}
	q.dispatchLocked(time.Now())
}

// Ticket is the place of a request that was admitted. The zero Ticket is none.
type Ticket struct {
	queue *Queue
	line  *line
	flow  *flow // in which it has waited
	cost  int
	epoch uint64
	began time.Time

	Waited time.Duration
}

func (q *Queue) lineOf(r *Request) *line {
	if r.Forwarded {
		return &q.lines[1]
	}
	return &q.lines[0]
}

// Crowded reports whether requests of the node's own clients wait. It is cheap.
func (q *Queue) Crowded() bool { return q != nil && q.lines[0].waiting.Load() > 0 }

// TryEnter admits a request if it does not have to wait. The caller must then call Leave.
func (q *Queue) TryEnter(r Request) (Ticket, bool) {
	if q == nil {
		return Ticket{}, true
	}
	now, l := time.Now(), q.lineOf(&r)
	q.mu.Lock()
	defer q.mu.Unlock()
	if l.waiting.Load() > 0 || !q.roomLocked(l) {
		return Ticket{}, false
	}
	if q.startLocked(l, r.Cost); float64(l.cost()) >= q.limiter.least {
		q.watchLocked(now, sampleEvery)
	}
	return Ticket{queue: q, line: l, cost: r.Cost, epoch: q.epoch, began: now}, true
}

// Enter waits for a request's turn. Unless it returns an error, the caller must call Leave. ctx ends
// when the client has left. The error has kv.CodeOverloaded.
func (q *Queue) Enter(ctx context.Context, r Request) (Ticket, error) {
	if t, ok := q.TryEnter(r); ok {
		return t, nil
	}
	began, l := time.Now(), q.lineOf(&r)
	w := q.newWaiter()
	defer q.waiters.Put(w)
	w.cost, w.since, w.impatient = r.Cost, began, r.Forwarded || !r.Waits()
	q.mu.Lock()
	l.flows.add(r.Sender, w, began)
	l.waiting.Add(1)
	q.tally.arrive(r)
	q.watchLocked(began, sampleSoon)
	q.limiter.waited = true
	q.dispatchLocked(began)
	q.mu.Unlock()

	why := q.await(ctx, &r, w, began)

	now := time.Now()
	q.mu.Lock()
	defer q.mu.Unlock()
	if w.at != nil {
		w.remove()
		l.waiting.Add(-1)
		return Ticket{}, q.shedLocked(w.flow, why, now)
	}
	select {
	case <-w.ready: // it was admitted as it gave up
	default:
	}
	q.tally.admit(now, now.Sub(began))
	return Ticket{queue: q, line: l, flow: w.flow, cost: r.Cost, epoch: w.epoch, began: now, Waited: now.Sub(began)}, nil
}

func (q *Queue) newWaiter() *waiter {
	if w, ok := q.waiters.Get().(*waiter); ok {
		return w
	}
	return &waiter{ready: make(chan struct{}, 1), timer: time.NewTimer(WaitMax)}
}

// await returns when a request was admitted, or with the reason why it should wait no longer.
func (q *Queue) await(ctx context.Context, r *Request, w *waiter, began time.Time) Reason {
	ofContext, _ := ctx.Deadline()
	deadline := cmp.Or(r.Deadline, ofContext, began.Add(kv.RequestTimeoutMax))
	deadline = deadline.Add(-min(deadline.Sub(began)/2, serviceMax))
	wait := WaitMax
	if r.Forwarded {
		wait = forwardedWaitMax
	}
	timer := w.timer
	timer.Reset(min(wait, deadline.Sub(began)))
	defer timer.Stop()
	for {
		select {
		case <-w.ready:
			return 0
		case <-ctx.Done():
			return ReasonLeft
		case <-timer.C:
		}
		left := time.Until(deadline)
		if left <= 0 {
			return ReasonDeadline
		}
		if !q.keepsWaiting(r, w) {
			return ReasonWait
		}
		timer.Reset(min(WaitMax, left))
	}
}

// keepsWaiting reports whether a request waits for longer than WaitMax. The node that has forwarded one
// decides that for itself.
func (q *Queue) keepsWaiting(r *Request, w *waiter) bool {
	switch {
	case r.Forwarded || !r.Waits():
		return false
	case r.Patient || r.Lane == LaneUrgent:
		return true
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	return !w.flow.sheds(time.Now())
}

// shedLocked notes that a request of a flow goes unserved, and returns its error.
func (q *Queue) shedLocked(f *flow, why Reason, now time.Time) error {
	f.shedUntil = now.Add(shedFor)
	q.tally.shed(now, why, q.limiter.backlogged(now) && q.limiter.delay <= delayBusy)
	return &kv.Error{Code: kv.CodeOverloaded, Outcome: kv.OutcomeNotApplied, Detail: reasons[why].detail}
}

// Held reports whether t is a place in a queue.
func (t *Ticket) Held() bool { return t.queue != nil }

// Leave ends a request. timed says that its duration tells something about the load: it has succeeded,
// or another node has refused it. Leave may be called again.
func (t *Ticket) Leave(timed bool) {
	q := t.queue
	if q == nil {
		return
	}
	t.queue = nil
	now := time.Now()
	q.mu.Lock()
	defer q.mu.Unlock()
	if age := q.epoch - t.epoch; age < 2 {
		t.line.running[age] -= t.cost
	}
	if timed && !q.due.IsZero() {
		q.limiter.finish(now.Sub(t.began))
	}
	q.dispatchLocked(now)
}

// Drop ends a request whose client has left while it waited, and returns its error.
func (t *Ticket) Drop() error {
	q := t.queue
	q.mu.Lock()
	err := q.shedLocked(t.flow, ReasonLeft, time.Now())
	q.mu.Unlock()
	t.Leave(false)
	return err
}

// Backlog reports that writes arrive faster than a shard of this node can log them.
func (q *Queue) Backlog() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.limiter.backlogAt = time.Now()
}

// roomLocked reports whether another request may start. It may exceed the limit, so none is too large.
func (q *Queue) roomLocked(l *line) bool { return float64(l.cost()) < q.limiter.limit || q.closed }

func (q *Queue) startLocked(l *line, cost int) {
	l.running[0] += cost
	q.limiter.peak = max(q.limiter.peak, l.cost())
}

// dispatchLocked admits the waiting requests for which there is room.
func (q *Queue) dispatchLocked(now time.Time) {
	for i := range q.lines {
		for l := &q.lines[i]; l.waiting.Load() > 0 && q.roomLocked(l); l.waiting.Add(-1) {
			w := l.flows.next(now)
			w.remove()
			q.startLocked(l, w.cost)
			w.epoch = q.epoch
			w.ready <- struct{}{}
		}
	}
}

// watchLocked has the queue take samples, if it does not do so yet. The next follows after a time.
func (q *Queue) watchLocked(now time.Time, after time.Duration) {
	switch {
	case q.closed:
	case q.due.IsZero():
		q.limiter.resume(now)
		q.epochAt = now
		q.scheduleLocked(now, after)
	case after == sampleSoon && !q.limiter.waited && q.limiter.delay < delayIdle && q.timer.Stop():
		q.scheduleLocked(now, after) // a burst begins
	}
}

func (q *Queue) scheduleLocked(now time.Time, after time.Duration) {
	if q.due = now.Add(after); q.timer == nil {
		q.timer = time.AfterFunc(after, q.sample)
	} else {
		q.timer.Reset(after)
	}
}

// sample measures how long a goroutine waits for a processor, and adjusts the limit. The goroutine of a
// timer goes ahead of all others, so it first joins the end of their queue.
func (q *Queue) sample() {
	q.yield()
	now := time.Now()
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed {
		return
	}
	own, forwarded := &q.lines[0], &q.lines[1]
	q.limiter.peak = max(q.limiter.peak, own.cost(), forwarded.cost())
	growing := q.limiter.sample(now, now.Sub(q.due), own.waiting.Load()+forwarded.waiting.Load() > 0)
	if now.Sub(q.epochAt) >= epoch {
		q.epoch, q.epochAt = q.epoch+1, now
		own.running, forwarded.running = [2]int{0, own.running[0]}, [2]int{0, forwarded.running[0]}
		q.tally.age(now)
	}
	q.dispatchLocked(now)
	switch {
	case growing:
		q.scheduleLocked(now, sampleSoon)
	case own.cost()+forwarded.cost() > 0:
		q.scheduleLocked(now, sampleEvery)
	default:
		q.due = time.Time{}
	}
}
