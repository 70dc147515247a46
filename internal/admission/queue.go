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
	// forwardedWaitMax is the same for a forwarded request, which may have waited at its own node already.
	forwardedWaitMax = 600 * time.Millisecond
	// waitsPerRefusal is how often a request waits for a processor on its way to a refusal. That time counts
	// as part of its wait, or its client would give up first and connect again, which costs more.
	waitsPerRefusal = 3
	// serviceMax is the time that a request needs after its wait, if its deadline leaves that much.
	serviceMax = 2 * latencyTarget
	// epoch is the least time for which an admitted request counts (invariant 3).
	epoch = time.Second

	// pressureKept is how long a shortage of CPU time is reported after the last sign of it.
	pressureKept = 5 * time.Second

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

func (r *Request) waitMax() time.Duration {
	if r.Forwarded {
		return forwardedWaitMax
	}
	return WaitMax
}

// Queue admits the work that a node does for clients. It is safe for concurrent use. A nil Queue admits
// everything at once.
type Queue struct {
	yield func() // returns when all that is runnable has had its turn

	waiters  sync.Pool
	pressure func(bool)
	reading  atomic.Pointer[reading] // nil while no samples are taken

	mu        sync.Mutex
	lines     [2]line // for the node's clients, and for forwarded requests
	limiter   limiter
	epoch     uint64
	epochAt   time.Time
	tally     tally
	pressedAt time.Time // when requests last waited for a saturated processor; zero after pressureKept

	timer  *time.Timer
	due    time.Time // of the next sample; zero if there is none
	closed bool
}

// line holds the requests of one origin.
type line struct {
	running  [2]int       // their cost: of this epoch, and of the one before
	waiting  atomic.Int32 // changed under Queue.mu
	flows    flow
	shedders shedders
	// extra is how many times the limit it may run in addition. Most of the work of a leader is forwarded.
	extra int
}

func (l *line) cost() int { return l.running[0] + l.running[1] }

// load returns the cost as it counts against the limit.
func (l *line) load() float64 { return float64(l.cost()) / float64(1+l.extra) }

// New returns a Queue. The caller must call Close. pressure, if not nil, is called with true about once a second
// while requests wait for CPU time, and then with false. It must not block.
func New(pressure func(on bool)) *Queue {
	q := &Queue{pressure: pressure, yield: runtime.Gosched, limiter: newLimiter(runtime.GOMAXPROCS(0))}
	q.lines[0].shedders, q.lines[1].shedders, q.lines[1].extra = shedders{}, shedders{}, 1
	return q
}

// Close stops the queue's timer. Requests that wait, and later ones, are admitted.
func (q *Queue) Close() {
	if q == nil {
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.closed = true
	q.reading.Store(nil)
	q.reportLocked(false)
	if q.timer != nil {
		q.timer.Stop()
	}
	q.dispatchLocked(time.Now())
}

// Ticket is the place of a request that was admitted. The zero Ticket is none.
type Ticket struct {
	queue  *Queue
	line   *line
	sender *Sender // nil unless it has waited
	cost   int
	epoch  uint64
	began  time.Time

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
	q.mu.Lock()
	wait := max(r.waitMax()-waitsPerRefusal*q.Delay(), r.waitMax()/2)
	if w.cost, w.staleAt = r.Cost, (time.Time{}); r.Forwarded || !r.Waits() || l.shedders.impatient(r.Sender, began) {
		w.staleAt = began.Add(wait * 2 / 3)
	}
	l.flows.add(r.Sender, l.shedders.has(r.Sender, began), w, began)
	l.waiting.Add(1)
	q.tally.arrive(r)
	q.watchLocked(began, sampleSoon)
	q.limiter.waited = true
	q.dispatchLocked(began)
	q.mu.Unlock()

	why := q.await(ctx, &r, w, began, wait)

	now := time.Now()
	q.mu.Lock()
	defer q.mu.Unlock()
	if w.at != nil {
		w.remove()
		l.waiting.Add(-1)
		return Ticket{}, q.shedLocked(l, r.Sender, why, now)
	}
	select {
	case <-w.ready: // it was admitted as it gave up
	default:
	}
	q.tally.admit(now, now.Sub(began))
	sender := r.Sender
	return Ticket{queue: q, line: l, sender: &sender, cost: r.Cost, epoch: w.epoch, began: now, Waited: now.Sub(began)}, nil
}

func (q *Queue) newWaiter() *waiter {
	if w, ok := q.waiters.Get().(*waiter); ok {
		return w
	}
	return &waiter{ready: make(chan struct{}, 1), timer: time.NewTimer(WaitMax)}
}

// await returns when a request was admitted, or with the reason why it should wait no longer.
func (q *Queue) await(ctx context.Context, r *Request, w *waiter, began time.Time, wait time.Duration) Reason {
	ofContext, _ := ctx.Deadline()
	deadline := cmp.Or(r.Deadline, ofContext, began.Add(kv.RequestTimeoutMax))
	deadline = deadline.Add(-min(deadline.Sub(began)/2, serviceMax))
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
		if !q.keepsWaiting(r) {
			return ReasonWait
		}
		timer.Reset(min(WaitMax, left))
	}
}

// keepsWaiting reports whether a request waits for longer than WaitMax. The node that has forwarded one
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

// shedLocked notes that a request goes unserved, and returns its error.
func (q *Queue) shedLocked(l *line, s Sender, why Reason, now time.Time) error {
	l.shedders.add(s, now)
	q.limiter.shed++
	q.tally.shed(now, why)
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
	err := q.shedLocked(t.line, *t.sender, ReasonLeft, time.Now())
	q.mu.Unlock()
	t.Leave(false)
	return err
}

// Lacks reports a bottleneck other than this node's processors.
func (q *Queue) Lacks(what Lack) {
	if q == nil {
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.limiter.report(what, time.Now())
}

// roomLocked reports whether another request may start. It may exceed the limit, so none is too large.
func (q *Queue) roomLocked(l *line) bool { return l.load() < q.limiter.limit || q.closed }

func (q *Queue) startLocked(l *line, cost int) {
	l.running[0] += cost
	q.limiter.peak = max(q.limiter.peak, int(l.load()))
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
