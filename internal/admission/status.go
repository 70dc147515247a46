package admission

import (
	"maps"
	"time"

	"github.com/quorate-db/quorate/kv"
)

const (
	// overloadKept is how long a node counts as overloaded after the last sign of it.
	overloadKept = 5 * time.Second
	// sendersMax bounds the senders that are counted.
	sendersMax = 1024
	// floodPercent is the share of the waiting requests from which their sender counts as a flood.
	floodPercent = 80
)

// Reason is why a request went unserved.
type Reason int

// The reasons.
const (
	ReasonWait Reason = iota
	ReasonDeadline
	ReasonLeft
)

var reasons = [...]struct{ name, detail string }{
	ReasonWait:     {"wait", "the node has more requests than it can serve, and this one has waited too long"},
	ReasonDeadline: {"deadline", "the node has more requests than it can serve, and cannot serve this one before its deadline"},
	ReasonLeft:     {"left", "the client has left while the request waited for its turn"},
}

// String returns the reason's name in metrics.
func (r Reason) String() string { return reasons[r].name }

// Refused reports whether an error is a refusal by the queue of a node, also of another one. Other errors with
// kv.CodeOverloaded concern one link or one shard. Only the text tells them apart between nodes, so it must not change.
func Refused(e *kv.Error) bool {
	return e.Code == kv.CodeOverloaded && (e.Detail == reasons[ReasonWait].detail || e.Detail == reasons[ReasonDeadline].detail)
}

// Status is the state of a Queue.
type Status struct {
	Limit, Running int           // costs; the limit is that of the node's own clients
	Waiting        int           // requests
	Delay          time.Duration // of the scheduler, while requests run
	// Parked is how many requests wait for a shard that is unavailable, silent or distant.
	Parked int

	// Since the start:
	Waited  uint64 // requests that were admitted after a wait
	Wait    time.Duration
	Refused [len(reasons)]uint64
	// ShardFull counts refusals with ErrShardFull. They are no sign of an overload.
	ShardFull uint64

	Overload *Overload // nil unless the node is overloaded
}

// Overload describes a node that has lately had more requests than it could serve.
type Overload struct {
	Since   time.Time
	Refused uint64 // since then
	Lack    Lack
	// The greatest senders, by the cost of their requests that have waited.
	Token, Keyspace, Address Share
}

// Share is a sender's part of the load. The name is empty if the requests have none of that kind.
type Share struct {
	Name    string
	Percent int
}

// tally counts the requests that have had to wait.
type tally struct {
	waited    uint64
	wait      time.Duration
	refused   [len(reasons)]uint64
	shardFull uint64

	overload Overload
	lack     Lack
	last     time.Time      // of the last sign of overload
	senders  map[Sender]int // costs, halved in each epoch
	total    int
}

func (t *tally) arrive(r Request) {
	s := Sender{Token: r.Token, Keyspace: r.Keyspace, Address: r.Address}
	if _, known := t.senders[s]; !known && len(t.senders) >= sendersMax/2 {
		s.Address = "" // a flood from many addresses still shows its token
	}
	if t.senders == nil {
		t.senders = map[Sender]int{}
	}
	const scale = 16 // so that a sender outlives a few epochs
	if _, known := t.senders[s]; known || len(t.senders) < sendersMax {
		t.senders[s] += scale * r.Cost
	}
	t.total += scale * r.Cost
}

func (t *tally) age(now time.Time) {
	if now.Sub(t.last) > epoch && now.Sub(t.last) < overloadKept {
		return // the senders of an overload that has ended are still reported
	}
	t.total /= 2
	for s := range t.senders {
		t.senders[s] /= 2
	}
	maps.DeleteFunc(t.senders, func(_ Sender, n int) bool { return n == 0 })
}

func (t *tally) admit(now time.Time, wait time.Duration) {
	t.waited++
	if t.wait += wait; wait > WaitFirst {
		t.overloaded(now)
	}
}

func (t *tally) shed(now time.Time, why Reason) {
	t.refused[why]++
	t.overloaded(now)
	t.overload.Refused++
}

func (t *tally) overloaded(now time.Time) {
	if now.Sub(t.last) > overloadKept {
		t.overload = Overload{Since: now}
	}
	t.last = now
}

// oneFloods reports whether one token, keyspace or address sends most of the load, but not all of it.
func (t *tally) oneFloods() bool {
	for _, name := range [...]func(Sender) string{tokenOf, keyspaceOf, addressOf} {
		if top := t.greatest(name); top.Percent >= floodPercent {
			for s := range t.senders {
				if other := name(s); other != "" && other != top.Name {
					return true
				}
			}
		}
	}
	return false
}

func tokenOf(s Sender) string    { return s.Token }
func keyspaceOf(s Sender) string { return s.Keyspace }
func addressOf(s Sender) string  { return s.Address }

// greatest returns the greatest sender of a kind.
func (t *tally) greatest(name func(Sender) string) (top Share) {
	sums, most := map[string]int{}, 0
	for s, n := range t.senders {
		sums[name(s)] += n
	}
	delete(sums, "")
	for name, n := range sums {
		if n > most || n == most && name < top.Name {
			most, top = n, Share{name, 100 * n / max(t.total, n)}
		}
	}
	return top
}

// Delay returns how long goroutines have lately waited for a processor, 0 while few requests run. It also counts a
// sample that is overdue. It takes no lock, whose holder might be waiting for a processor itself.
func (q *Queue) Delay() time.Duration {
	if q == nil {
		return 0
	}
	if r := q.reading.Load(); r != nil {
		return max(r.delay, time.Since(r.due))
	}
	return 0
}

// Status returns the queue's state.
func (q *Queue) Status() Status {
	now := time.Now()
	q.mu.Lock()
	defer q.mu.Unlock()
	t := &q.tally
	s := Status{Limit: int(q.limiter.limit), Waited: t.waited, Wait: t.wait, Refused: t.refused, ShardFull: t.shardFull}
	for _, at := range q.shards.byID {
		s.Parked += at.waiting
	}
	for i := range q.lines {
		s.Running += q.lines[i].cost()
		s.Waiting += int(q.lines[i].waiting.Load())
	}
	s.Delay = q.Delay()
	if now.Sub(t.last) <= overloadKept {
		o := t.overload
		o.Lack = t.lack
		o.Token, o.Keyspace, o.Address = t.greatest(tokenOf), t.greatest(keyspaceOf), t.greatest(addressOf)
		s.Overload = &o
	}
	return s
}
