package adapter

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// The library's timers take any silence for a failure of the other side, and a leader's lease cannot be
// changed while it runs. On a node without CPU time, heartbeats and responses wait for the scheduler instead.
//
// No guarantee depends on this. It only postpones elections.

// pipelines are the open pipelines of one instance.
type pipelines struct {
	mu  sync.Mutex
	all map[*pipeline]struct{}
}

func (l *pipelines) add(p *pipeline) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.all == nil {
		l.all = map[*pipeline]struct{}{}
	}
	l.all[p] = struct{}{}
}

func (l *pipelines) remove(p *pipeline) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.all, p)
}

// Excuse keeps the library from acting on a silence that may be due to a lack of CPU time. A leader renews its lease
// for each follower whose last response lies between two times. A follower leaves its timer to the host.
func (i *Instance) Excuse(since, until time.Time) {
	open := &i.transport.open
	open.mu.Lock()
	for p := range open.all {
		p.excuse(since, until)
	}
	open.mu.Unlock()

	i.timer.mu.Lock()
	defer i.timer.mu.Unlock()
	if _, led := i.Leader(); led && i.raft.State() == raft.Follower {
		i.parkLocked()
	}
}

// excuse passes the library a response that confirms nothing, if the follower's last one lies between two times.
func (p *pipeline) excuse(since, until time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.failed && !p.refused && p.heard.After(since) && !p.heard.After(until) {
		p.renewLocked()
	}
}

// renewLocked makes the library note a contact with the follower, unless a real response is about to.
func (p *pipeline) renewLocked() {
	if len(p.answers) > 0 {
		return
	}
	f := &appendFuture{
		start: time.Now(), req: &raft.AppendEntriesRequest{}, resp: &raft.AppendEntriesResponse{Success: true}, done: make(chan struct{}),
	}
	close(f.done)
	p.answers <- f // has room: all senders hold p.mu
}
