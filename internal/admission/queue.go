package admission

import (
	"context"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate-db/quorate/internal/invariants"
	"github.com/quorate-db/quorate/internal/timing"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

const (
	// epoch is the least time for which an admitted request counts (invariant 3).
	epoch = time.Second

	// forwardedExtra is line.extra for forwarded requests. They are most of a leader's work, cost it less than
	// direct ones, and another node has already spent time on them.
	forwardedExtra = 5

	// reserveMax is how many small requests of quiet senders may run beyond the limit during a flood. Otherwise
	// they would wait until the flood's slow requests end.
	reserveMax = 4

	// pressureKept is how long a shortage of CPU time is reported after the last sign of it.
	pressureKept = 5 * time.Second

	sampleEvery = 50 * time.Millisecond
	sampleSoon  = 2 * time.Millisecond
)

// Request is what a queue needs to know of a request.
type Request struct {
	Sender
	Cost      int
	Shard     kv.ShardID // of its first key; 0 if that is not known
	Connected bool       // it is the first on its connection
	Continues bool       // the turn of its handshake, so it does not wait again
	Forwarded bool       // by another node
	Deadline  time.Time  // if it is not that of the context
}

// Queue admits the work that a node does for clients. It is safe for concurrent use. A nil Queue admits
// everything at once.
type Queue struct {
	// Describe returns the descriptor of a shard, nil if it is not known. The router derives Step.Idle of
	// forwarded requests from it; if it is nil, their majorities count as near. It must be cheap, and
	// be set before the first request.
	Describe func(kv.ShardID) *kvpb.ShardDescriptor

	yield func() // returns when all that is runnable has had its turn

	waiters  sync.Pool
	pressure func(bool)
	reading  atomic.Pointer[reading] // nil while no samples are taken
	heavy    atomic.Bool             // see HoldsBytes

	mu        sync.Mutex
	lines     [2]line // for the node's clients, and for forwarded requests
	limiter   limiter
	shards    shards
	epoch     uint64
	epochAt   time.Time
	tally     tally
	pressedAt time.Time // when the processors were last saturated; zero after pressureKept

	timer  *time.Timer
	due    time.Time // of the next sample; zero if there is none
	closed bool
}

// line holds the requests of one origin.
type line struct {
	running  [2]int       // their cost: of this epoch, and of the one before
	waiting  atomic.Int32 // changed under Queue.mu
	reserved int          // requests; see reserveMax
	flows    flow
	shedders shedders
	flooders shedders      // those that had further requests waiting. One refusal does not make a quiet sender busy
	wait     time.Duration // until an ordinary request is refused
	alarm    alarm
	extra    int // how many times the limit it may run in addition
}

func (l *line) cost() int { return l.running[0] + l.running[1] }

// load returns the cost as it counts against the limit.
func (l *line) load() float64 { return float64(l.cost()) / float64(1+l.extra) }

// New returns a Queue. The caller must call Close. pressure, if not nil, is called with true about once a second
// while requests wait for CPU time, and then with false. It must not block.
func New(pressure func(on bool)) *Queue {
	q := &Queue{pressure: pressure, yield: runtime.Gosched, limiter: newLimiter(runtime.GOMAXPROCS(0))}
	q.lines[0] = line{shedders: shedders{}, flooders: shedders{}, wait: WaitFirst}
	q.lines[1] = line{shedders: shedders{}, flooders: shedders{}, wait: forwardedWait, extra: forwardedExtra}
	q.shards = shards{byID: map[kv.ShardID]*shard{}, working: map[*Call]struct{}{}}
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
	queue    *Queue
	line     *line
	sender   *Sender // nil unless it has waited
	cost     int
	reserved bool
	epoch    uint64
	began    time.Time
	idle     time.Duration // the part of its time that says nothing about the load
	untimed  bool          // none of its time does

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
	if !r.Continues && (l.waiting.Load() > 0 || !q.roomLocked(l)) {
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
	w, last := q.newWaiter(), lastStart(ctx, &r, began)
	defer q.waiters.Put(w)
	q.mu.Lock()
	q.tally.arrive(r)
	sheds := l.shedders.has(r.Sender, began)
	if !sheds && r.Cost <= CostHandshake && len(l.flooders) > 0 && l.reserved < reserveMax {
		defer q.mu.Unlock()
		l.reserved++
		q.startLocked(l, r.Cost)
		return Ticket{queue: q, line: l, cost: r.Cost, reserved: true, epoch: q.epoch, began: began}, nil
	}
	rung := q.enqueueLocked(&r, w, sheds, began, last)
	q.mu.Unlock()

	why := q.await(ctx, &r, w, rung, last)

	now := time.Now()
	q.mu.Lock()
	defer q.mu.Unlock()
	if w.at != nil {
		if w.flow.waiters.Len() > 1 {
			l.flooders.add(r.Sender, now)
		}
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

// enqueueLocked adds a request to its line. It returns the alarm that ends its usual wait, nil if last is earlier.
func (q *Queue) enqueueLocked(r *Request, w *waiter, sheds bool, now, last time.Time) (rung <-chan struct{}) {
	l := q.lineOf(r)
	if now.Sub(q.tally.last) > forgetAfter { // this overload may have other clients
		q.lines[0].wait = WaitFirst
	}
	wait := max(l.wait-timing.WaitsPerRefusal*q.Delay(), l.wait*2/3)
	floods := l.flooders.has(r.Sender, now)
	if r.Connected && floods {
		wait /= 2 // it has also waited to be accepted, for an unknown time
	}
	if end := now.Add(wait); end.Before(last) {
		rung = l.alarm.near(end)
	}
	if w.cost, w.staleAt = r.Cost, (time.Time{}); r.Forwarded || !r.Waits() || l.shedders.impatient(r.Sender, now) {
		w.staleAt = now.Add(wait / 2)
	}
	w.shard = r.Shard
	l.flows.add(r.Sender, floods, w, now)
	w.flow.sheds = sheds
	l.waiting.Add(1)
	q.watchLocked(now, sampleSoon)
	q.limiter.waited = true
	q.dispatchLocked(now)
	return rung
}

func (q *Queue) newWaiter() *waiter {
	if w, ok := q.waiters.Get().(*waiter); ok {
		return w
	}
	return &waiter{ready: make(chan struct{}, 1)}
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
	now := time.Now()
	q.mu.Lock()
	defer q.mu.Unlock()
	t.releaseLocked()
	t.queue = nil
	if timed && !t.untimed && !q.due.IsZero() {
		q.limiter.finish(now.Sub(t.began) - t.idle)
	}
	q.dispatchLocked(now)
}

// releaseLocked makes the request stop counting against the limit.
func (t *Ticket) releaseLocked() {
	if age := t.queue.epoch - t.epoch; age < 2 {
		t.line.running[age] -= t.cost
	}
	if t.reserved {
		t.line.reserved--
	}
	if l := t.line; invariants.Enabled && min(l.running[0], l.running[1], l.reserved) < 0 {
		invariants.Violated("admission 3", "a request stopped counting twice: cost %v, reserve %d", l.running, l.reserved)
	}
	t.cost, t.reserved = 0, false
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

// NoteAbandoned counts a request whose client has left before it reached the queue.
func (q *Queue) NoteAbandoned() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.tally.shed(time.Now(), ReasonLeft)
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

// dispatchLocked admits the waiting requests for which there is room, each with a batch for its shard.
func (q *Queue) dispatchLocked(now time.Time) {
	for i := range q.lines {
		for l := &q.lines[i]; l.waiting.Load() > 0 && q.roomLocked(l); {
			for w := range l.flows.next(now).sameShardBatch(now) {
				w.remove()
				l.waiting.Add(-1)
				q.startLocked(l, w.cost)
				w.epoch = q.epoch
				w.ready <- struct{}{}
			}
		}
	}
}
