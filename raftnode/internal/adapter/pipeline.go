package adapter

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/quorate-db/quorate/raftnode/internal/wire"
	"github.com/quorate-db/quorate/raftnode/peer"
)

const (
	// pipelineWindow and pipelineBytesMax bound what is in flight to one follower, unless it is
	// a single message.
	pipelineWindow   = 32
	pipelineBytesMax = 32 << 20
	// pipelineBacklog bounds the answers that the library has not looked at yet.
	pipelineBacklog = 4 * pipelineWindow
)

// pipeline sends appends without waiting for each answer. It has no goroutine:
// answers arrive on the mesh's. After the first failure it is of no more use: the
// failed answer, or the next send, makes the library close it and fall back to
// one message at a time until that succeeds. Nothing in it waits without a bound,
// because every message in flight has a deadline.
type pipeline struct {
	t       *transport
	e       wire.Envelope
	answers chan raft.AppendFuture
	room    chan struct{} // holds one when something left the window
	sent    uint64        // the newest commit index that was sent; owned by the sending goroutine
	active  time.Time     // when the last message with news was sent, or the link woke; likewise

	mu           sync.Mutex
	inFlight     int
	bytes        int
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
		active:  time.Now(),
		heard:   time.Now(), // the library opens a pipeline after a success
		answers: make(chan raft.AppendFuture, pipelineBacklog),
		room:    make(chan struct{}, 1),
	}
}

// appendFuture is one append in a pipeline.
type appendFuture struct {
	start time.Time
	req   *raft.AppendEntriesRequest
	resp  *raft.AppendEntriesResponse
	err   error
	done  chan struct{} // closed when resp and err are set
}

func (f *appendFuture) Error() error {
	<-f.done
	return f.err
}
func (f *appendFuture) Start() time.Time                      { return f.start }
func (f *appendFuture) Request() *raft.AppendEntriesRequest   { return f.req }
func (f *appendFuture) Response() *raft.AppendEntriesResponse { return f.resp }

// Consumer is where the library reads answers.
func (p *pipeline) Consumer() <-chan raft.AppendFuture { return p.answers }

// Close makes later sends fail. Later answers are dropped.
func (p *pipeline) Close() error {
	p.fail()
	p.t.open.remove(p)
	return nil
}

// AppendEntries sends a message, and waits only for room in the window. It is called by one
// goroutine at a time.
func (p *pipeline) AppendEntries(m *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	if p.idle(m) && p.sleep(m) {
		return nil, nil // the library ignores the future, and sends the new entries next
	}
	if err := p.t.maySend(p.e.To.Node); err != nil {
		p.fail()
		return nil, err
	}
	req := p.t.encodeAppend(p.e, m)
	if err := p.enter(len(req)); err != nil {
		return nil, err
	}
	f := &appendFuture{start: time.Now(), req: m, resp: resp, done: make(chan struct{})}
	p.send(m, req, p.t.appendTimeout(p.e.To.Node, m, len(req)), func(data []byte, err error) {
		if err == nil {
			err = p.t.decodeResponse(p.e, m, len(req), data, resp)
		}
		if err != nil {
			*resp = raft.AppendEntriesResponse{} // not a success
		}
		f.err = err
		close(f.done)
		p.leave(len(req), f)
	})
	return f, nil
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

// send delays an append with nothing new for the follower, so that it is sent together with
// others.
func (p *pipeline) send(m *raft.AppendEntriesRequest, req []byte, timeout time.Duration, done func([]byte, error)) {
	to := p.e.To.Node
	if len(m.Entries) == 0 && m.LeaderCommitIndex <= p.sent {
		p.t.Gather.send(to, heldMessage{t: p.t, method: peer.MethodAppendEntries, req: req, timeout: timeout, done: done})
		return
	}
	p.sent, p.active = m.LeaderCommitIndex, time.Now()
	p.t.Gather.flush(to) // nothing is to overtake an earlier append
	p.t.Mesh.Send(to, peer.MethodAppendEntries, req, time.Now().Add(timeout), done)
}

func (p *pipeline) enter(bytes int) error {
	for {
		p.mu.Lock()
		if p.failed {
			p.mu.Unlock()
			return raft.ErrPipelineShutdown
		}
		if p.inFlight == 0 || p.inFlight < pipelineWindow && p.bytes+bytes <= pipelineBytesMax {
			p.inFlight++
			p.bytes += bytes
			p.mu.Unlock()
			return nil
		}
		p.mu.Unlock()
		// Delayed appends may fill the window: the library sends them in a loop while it transfers
		// leadership, and refuses writes meanwhile.
		p.t.Gather.flush(p.e.To.Node)
		select {
		case <-p.room:
		case <-p.t.stop:
			return raft.ErrTransportShutdown
		}
	}
}

// leave makes room, and passes an answer on to the library.
func (p *pipeline) leave(bytes int, f *appendFuture) {
	defer p.signal()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.inFlight--
	p.bytes -= bytes
	p.failed = p.failed || f.err != nil
	p.refused = p.refused || !f.resp.Success
	if f.resp.Success {
		p.committed, p.heard = max(p.committed, f.req.LeaderCommitIndex), time.Now()
	}
	if n := len(f.req.Entries); n > 0 && f.resp.Success {
		last := f.req.Entries[n-1].Index
		if last < p.acknowledged {
			// It was overtaken. The library would forget that the follower has the later entries,
			// and a transfer of leadership would wait for them in vain.
			return
		}
		p.acknowledged = last
	}
	select {
	case p.answers <- f:
	default:
		// The library has stopped reading, or is so far behind that it must start over: it
		// must not mistake this answer for another.
		p.failed = true
	}
}

func (p *pipeline) fail() {
	p.mu.Lock()
	p.failed = true
	p.mu.Unlock()
	p.signal()
}

func (p *pipeline) signal() {
	select {
	case p.room <- struct{}{}:
	default:
	}
}
