package raftnode

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate-db/quorate/kv"
)

const (
	// queueCommandsMax and queueBytesMax bound the proposals that wait at one
	// replica.
	queueCommandsMax = 8192
	queueBytesMax    = 64 << 20
	// backlogAfter is how long all entries must have been full until the log counts as too slow.
	backlogAfter = 250 * time.Millisecond

	// pipelineCommandsMin and pipelineBytesMin are how much must be queued before another entry
	// is put in flight. With less, it is cheaper to wait and let more commands share an entry.
	pipelineCommandsMin = 64
	pipelineBytesMin    = 128 << 10

	// lingerMax bounds how long an entry waits for the previous entry's callers to write again.
	lingerMax = 20 * time.Millisecond
)

// The states of a proposal. A proposal whose caller has gone is dropped when it is next taken.
const (
	proposalWaiting int32 = iota // in the queue: certainly not proposed
	proposalTaken                // in an entry: may be proposed
	proposalLeft                 // the caller has gone
)

// proposal is one command and its caller.
type proposal struct {
	command kv.EntryCommand
	after   kv.Version // its versions are above it
	closes  bool       // see CloseThrough
	last    bool       // see ProposeLast
	state   atomic.Int32
	answer  chan proposed // holds one
}

type proposed struct {
	result []byte
	err    error
}

// queue holds the proposals of a replica that are in no entry yet.
type queue struct {
	wake chan struct{} // holds one when there may be something to do

	mu       sync.Mutex
	waiting  []*proposal
	bytes    int
	inFlight int // groups that were taken and not finished
	// progress is when a group was last finished, or taken while no other was in flight.
	progress time.Time
	// behind is since when every group has left proposals behind; zero if the last one has not.
	behind time.Time

	// Callers who were answered together often send their next commands together. If the first of
	// these went ahead, all others would wait for its entry. So after an entry, the next one is made
	// when so many commands wait, or at the latest at until.
	expected int
	until    time.Time
	timer    *time.Timer // wakes a lane then

	// If spacing is set, the majority is far away. Entries then leave that far apart, without waiting
	// for those in flight.
	spacing time.Duration
	taken   time.Time // when the last group was taken
}

// unansweredMax is how long a leader may answer no write before it reports a problem. A change of
// leader takes less.
const unansweredMax = 5 * time.Second

// problem returns that writes are in flight and none is answered, nil if they are. Followers whose
// disks are full cause it, for instance: they refuse entries, but still follow their leader.
func (q *queue) problem() *kv.Problem {
	q.mu.Lock()
	defer q.mu.Unlock()
	silent := time.Since(q.progress)
	if q.inFlight == 0 || silent < unansweredMax {
		return nil
	}
	return &kv.Problem{Code: "writes-stuck", Severity: kv.SeverityCritical, SinceMs: q.progress.UnixMilli(),
		Summary: fmt.Sprintf("it leads, but has answered no write for %s", silent.Round(time.Second)),
		Help:    "free space where disks are full; otherwise see the logs of the nodes that hold the shard's replicas"}
}

// busy reports whether proposals are in flight, or wait although they are not throttled.
func (q *queue) busy(throttled bool) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.inFlight > 0 || len(q.waiting) > 0 && !throttled
}

func (q *queue) signal() {
	select {
	case q.wake <- struct{}{}:
	default:
	}
}

// push adds a proposal; false if the queue is full.
func (q *queue) push(p *proposal) bool {
	q.mu.Lock()
	if len(q.waiting) >= queueCommandsMax || q.bytes+len(p.command.Data) > queueBytesMax && len(q.waiting) > 0 {
		q.mu.Unlock()
		return false
	}
	q.waiting = append(q.waiting, p)
	q.bytes += len(p.command.Data)
	due := q.dueLocked()
	q.mu.Unlock()
	if due {
		q.signal()
	}
	return true
}

// dueLocked reports whether it is time for another entry.
func (q *queue) dueLocked() bool {
	if q.spacing > 0 && len(q.waiting) > 0 {
		wait := q.spacing - time.Since(q.taken)
		if wait <= 0 {
			return true
		}
		q.wakeInLocked(wait)
	}
	if len(q.waiting) >= pipelineCommandsMin || q.bytes >= pipelineBytesMin {
		return q.spacing == 0 || q.inFlight < entriesInFlight
	}
	return q.inFlight == 0 && (len(q.waiting) >= q.expected || !time.Now().Before(q.until))
}

// take removes and returns the proposals for the next entry, nil if none should be made now.
// They are in flight until finish.
func (q *queue) take() []*proposal {
	q.mu.Lock()
	defer q.mu.Unlock()
	if !q.dueLocked() {
		return nil
	}
	var group []*proposal
	size, n := 0, 0
	for _, p := range q.waiting {
		if len(group) == kv.EntryCommandsMax || len(group) > 0 && size+len(p.command.Data) > kv.EntryGroupBytesMax {
			break
		}
		n++
		q.bytes -= len(p.command.Data)
		if p.state.CompareAndSwap(proposalWaiting, proposalTaken) {
			size += len(p.command.Data)
			group = append(group, p)
		}
	}
	clear(q.waiting[:n])
	q.waiting = q.waiting[n:]
	if len(group) > 0 {
		if q.inFlight == 0 {
			q.progress = time.Now()
		}
		q.inFlight++
		if q.spacing > 0 {
			q.taken = time.Now()
		}
	}
	if len(q.waiting) == 0 {
		q.behind = time.Time{}
		return group
	}
	if q.behind.IsZero() {
		q.behind = time.Now()
	}
	q.signal() // for another lane
	return group
}

// backlogged reports whether more proposals have waited than fit into an entry, for backlogAfter.
func (q *queue) backlogged() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return !q.behind.IsZero() && time.Since(q.behind) > backlogAfter
}

// expect is called before the callers of an entry are answered. The next entry waits for them as long
// as this one took.
func (q *queue) expect(callers int, took time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.expected, q.until = callers+len(q.waiting), time.Now().Add(min(took, lingerMax))
}

// finish is called when a group was answered or put back.
func (q *queue) finish() {
	q.mu.Lock()
	q.inFlight--
	q.progress = time.Now()
	if wait := q.until.Sub(q.progress); q.inFlight == 0 && wait > 0 {
		q.wakeInLocked(wait)
	}
	q.mu.Unlock()
	q.signal()
}

func (q *queue) wakeInLocked(wait time.Duration) {
	if q.timer == nil {
		q.timer = time.AfterFunc(wait, q.signal)
	} else {
		q.timer.Reset(wait)
	}
}

// space sets the spacing of entries, 0 for none.
func (q *queue) space(spacing time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if spacing == 0 && q.spacing > 0 && q.inFlight == 0 {
		q.until = time.Time{} // the timer may have been set for the spacing
	}
	q.spacing = spacing
}

// putBack returns a group to the front, to be proposed again. It drops proposals whose callers
// have left: they were told that the outcome is unknown.
func (q *queue) putBack(group []*proposal) {
	back := make([]*proposal, 0, len(group))
	size := 0
	for _, p := range group {
		if p.state.CompareAndSwap(proposalTaken, proposalWaiting) {
			back = append(back, p)
			size += len(p.command.Data)
		}
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.waiting = append(back, q.waiting...)
	q.bytes += size
}

// failAll answers everything that waits.
func (q *queue) failAll(err error) {
	q.mu.Lock()
	waiting := q.waiting
	q.waiting, q.bytes, q.behind = nil, 0, time.Time{}
	q.mu.Unlock()
	for _, p := range waiting {
		if p.state.CompareAndSwap(proposalWaiting, proposalTaken) {
			p.answer <- proposed{err: err}
		}
	}
}
