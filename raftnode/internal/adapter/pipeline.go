package adapter

import (
	"errors"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/internal/flow"
	"github.com/quorate-db/quorate/raftnode/internal/wire"
	"github.com/quorate-db/quorate/raftnode/peer"
)

const (
	// pipelineWindow bounds the messages in flight to one follower. The link bounds their bytes.
	pipelineWindow = 32
	// pipelineBacklog bounds the answers that the library has not looked at yet.
	pipelineBacklog = 4 * pipelineWindow
)

// pipeline sends appends without waiting for each answer. It has no goroutine:
// answers arrive on the mesh's. After the first failure it is of no more use: the
// failed answer, or the next send, makes the library close it and fall back to
// one message at a time until that succeeds. It also fails when messages are in
// flight and nothing makes progress.
type pipeline struct {
	t          *transport
	e          wire.Envelope
	link       *flow.Link
	answers    chan raft.AppendFuture
	room       chan struct{} // holds one when something left the window
	sent       uint64        // the newest commit index that was sent; owned by the sending goroutine
	active     time.Time     // when the last message with news was sent, or the link woke; likewise
	copyFailed bool          // see sendCopy; likewise

	mu           sync.Mutex
	inFlight     int
	bytes        int
	progress     time.Time // when a response last arrived, or the wait for one began
	failed       bool
	refused      bool      // the follower has refused an append; the library then stops reading answers
	acknowledged uint64    // the newest entry that the follower has confirmed
	committed    uint64    // the newest commit index that it has confirmed
	heard        time.Time // when it has last accepted an append or a beat
}

func newPipeline(t *transport, e wire.Envelope) *pipeline {
	return &pipeline{
		t:       t,
		e:       e,
		link:    t.Links.To(e.To.Node),
		active:  time.Now(),
		heard:   time.Now(), // the library opens a pipeline after a success
		answers: make(chan raft.AppendFuture, pipelineBacklog),
		room:    make(chan struct{}, 1),
	}
}

// appendFuture is an append that has ended. The library reads only the term and the last index of its request.
type appendFuture struct {
	start time.Time
	req   raft.AppendEntriesRequest
	resp  raft.AppendEntriesResponse
	err   error

	last       uint64 // see lastOf
	bytes      int
	hasEntries bool
}

func (f *appendFuture) Error() error                          { return f.err }
func (f *appendFuture) Start() time.Time                      { return f.start }
func (f *appendFuture) Request() *raft.AppendEntriesRequest   { return &f.req }
func (f *appendFuture) Response() *raft.AppendEntriesResponse { return &f.resp }

// Consumer is where the library reads answers.
func (p *pipeline) Consumer() <-chan raft.AppendFuture { return p.answers }

// Close makes later sends fail. Later answers are dropped.
func (p *pipeline) Close() error {
	p.mu.Lock()
	p.failed = true
	p.mu.Unlock()
	p.t.open.remove(p)
	return nil
}

// AppendEntries sends the log from the start of m on (backlog.go), and does not wait for responses. It is called by
// one goroutine at a time. The library ignores the future.
func (p *pipeline) AppendEntries(m *raft.AppendEntriesRequest, _ *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	if p.idle(m) && p.sleep(m) {
		return nil, nil // the library sends the new entries next
	}
	if m.Term == p.t.superseded.Load() {
		return nil, raft.ErrLeadershipLost
	}
	if err := p.t.maySend(p.e.To.Node); err != nil {
		return nil, err
	}
	if index := p.sendCopy(m); index > 0 {
		m.Entries = endingAt(index) // the next append confirms it
		return nil, nil
	}
	last, err := p.sendBacklog(*m)
	if last > m.PrevLogEntry {
		m.Entries = endingAt(last)
	}
	return nil, err
}

// idle reports whether the follower knows that the whole log is committed, and has had no news for a
// heartbeat timeout.
func (p *pipeline) idle(m *raft.AppendEntriesRequest) bool {
	if len(m.Entries) > 0 || !p.t.Beats.allowSleep() || time.Since(p.active) < p.t.Heartbeat {
		return false
	}
	return p.confirmed(m.PrevLogEntry)
}

// confirmed reports whether the pipeline works, and the follower has committed up to an index.
func (p *pipeline) confirmed(index uint64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return !p.failed && !p.refused && p.committed == index
}

// sleep blocks while the link sleeps (R19), and reports whether the log has grown. If not, the follower
// may have refused a beat, so the next append must leave at once.
func (p *pipeline) sleep(m *raft.AppendEntriesRequest) (grown bool) {
	p.t.sleep(wire.Beat{Envelope: p.e, Term: m.Term, Index: m.PrevLogEntry}, func() bool {
		p.mu.Lock()
		p.heard = time.Now()
		p.renewLocked()
		p.mu.Unlock()
		return p.confirmed(m.PrevLogEntry)
	}, nil)
	p.sent, p.active = 0, time.Now()
	return p.t.asleep.endsAfter(m.PrevLogEntry)
}

// send sends one append, and waits only for room on the link. It delays an append with nothing new for the
// follower, so that it is sent together with others.
func (p *pipeline) send(m *raft.AppendEntriesRequest) {
	to, req := p.e.To.Node, p.t.encodeAppend(p.e, m)
	f := &appendFuture{start: time.Now(), last: lastOf(m), bytes: len(req), hasEntries: len(m.Entries) > 0}
	f.req.Term, f.req.LeaderCommitIndex = m.Term, m.LeaderCommitIndex
	p.mu.Lock()
	if p.inFlight == 0 {
		p.progress = f.start
	}
	p.inFlight++
	p.bytes += f.bytes
	p.mu.Unlock()
	done := func(data []byte, err error) { p.receive(f, data, err) }
	if !f.hasEntries && m.LeaderCommitIndex <= p.sent {
		timeout := time.Until(p.link.Deadline())
		p.t.Gather.send(to, heldMessage{t: p.t, method: peer.MethodAppendEntries, req: req, timeout: timeout, done: done})
		return
	}
	p.sent, p.active = m.LeaderCommitIndex, f.start
	p.t.Gather.flush(to) // nothing is to overtake an earlier append
	p.link.Send(flow.Append{Data: req, Stop: p.t.stop, Done: done, Proceed: func() error { return p.proceed(f) }})
}

// proceed is called when the link has room for an append, or for a part of it.
func (p *pipeline) proceed(f *appendFuture) error {
	p.mu.Lock()
	failed := p.failed || p.refused
	if time.Since(f.start) > p.t.Heartbeat/10 { // it has waited for the link, which has moved on
		now := time.Now()
		p.progress = now
		p.t.replicated.Store(&now)
	}
	p.mu.Unlock()
	if failed {
		return raft.ErrPipelineShutdown
	}
	return p.t.maySend(p.e.To.Node)
}

var errNoProgress = errors.New("the follower makes no progress")

// awaitRoom returns when another append may leave.
func (p *pipeline) awaitRoom() error {
	for {
		p.mu.Lock()
		failed, inFlight, bytes, progress := p.failed || p.refused, p.inFlight, p.bytes, p.progress
		p.mu.Unlock()
		if failed {
			return raft.ErrPipelineShutdown
		}
		if inFlight == 0 {
			return nil
		}
		left := p.link.Timeout() - time.Since(progress)
		if left <= 0 {
			return errNoProgress
		}
		if inFlight < pipelineWindow && (bytes <= flow.SmallBytes || !p.link.Crowded()) {
			return nil
		}
		// Delayed appends may fill the window: the library sends them in a loop while it transfers
		// leadership, and refuses writes meanwhile.
		p.t.Gather.flush(p.e.To.Node)
		select {
		case <-p.room:
		case <-time.After(left):
		case <-p.t.stop:
			return raft.ErrTransportShutdown
		}
	}
}

// receive handles the response to an append.
func (p *pipeline) receive(f *appendFuture, data []byte, err error) {
	if err == nil {
		err = DecodeAppendResponse(data, &f.resp)
	}
	if err != nil {
		f.err, f.resp = err, raft.AppendEntriesResponse{} // not a success
	}
	if f.resp.Term > f.req.Term {
		p.t.superseded.Store(f.req.Term)
	}
	if f.resp.Success && f.last > 0 {
		p.t.Replica.Replicated(p.e.To, f.req.Term, f.last, f.bytes)
	}
	p.leave(f)
}

// leave makes room, and passes an answer on to the library.
func (p *pipeline) leave(f *appendFuture) {
	defer p.signal()
	now := time.Now()
	declined := f.hasEntries && f.err != nil && kv.OutcomeOf(f.err) == kv.OutcomeNotApplied
	if declined {
		p.t.declined.Store(p.e.To, now)
	}
	if declined || f.hasEntries && f.resp.Success {
		p.t.replicated.Store(&now)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.inFlight--
	p.bytes -= f.bytes
	p.progress = now
	p.failed = p.failed || f.err != nil
	p.refused = p.refused || !f.resp.Success
	if f.resp.Success {
		p.committed, p.heard = max(p.committed, f.req.LeaderCommitIndex), now
		// The library takes the latest index for the end of the follower's log. After a response that was overtaken,
		// a transfer of leadership would wait in vain for entries that the follower has.
		if f.last > p.acknowledged {
			p.acknowledged, f.req.Entries = f.last, endingAt(f.last)
		}
	}
	select {
	case p.answers <- f:
	default:
		// The library has stopped reading, or is so far behind that it must start over: it
		// must not mistake this answer for another.
		p.failed = true
	}
}

func (p *pipeline) signal() {
	select {
	case p.room <- struct{}{}:
	default:
	}
}
