package adapter

import (
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// The library's timers take any silence for a failure of the other side, and a leader's lease cannot be
// changed while it runs. On a node without CPU time, heartbeats and responses wait for the scheduler instead.
//
// No guarantee depends on this. It only postpones elections.

// ExcuseShare divides a timeout into the lateness from which a node excuses silence.
const ExcuseShare = 5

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
	i.transport.open.excuse(since, until)

	i.timer.mu.Lock()
	defer i.timer.mu.Unlock()
	if _, led := i.Leader(); led && i.raft.State() == raft.Follower {
		i.parkLocked()
	}
}

// excuse passes the library a response that confirms nothing, for each follower whose last one lies between two
// times. It returns their pipelines.
func (l *pipelines) excuse(since, until time.Time) (excused []*pipeline) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for p := range l.all {
		p.mu.Lock()
		if !p.failed && !p.refused && p.heard.After(since) && !p.heard.After(until) {
			p.renewLocked()
			excused = append(excused, p)
		}
		p.mu.Unlock()
	}
	return excused
}

// leaseLogger is the library's logger. A leader's check of its lease logs each silent follower before it looks
// at the next one. That is the last chance to excuse the others, if a stall has held up the calls of Excuse too.
type leaseLogger struct {
	hclog.Logger
	t *transport
}

func (l leaseLogger) Warn(msg string, args ...any) {
	l.Logger.Warn(msg, args...)
	if msg != "failed to contact" {
		return
	}
	now, late := time.Now(), l.t.Lateness(l.t.ID.Node)
	if late < l.t.Lease/ExcuseShare {
		return
	}
	for _, p := range l.t.open.excuse(now.Add(-l.t.Lease-late), now.Add(-l.t.Lease/2)) {
		// Each response that the library reads makes room for another one. By the third, it has noted the first.
		for sent := 1; sent < 3 && time.Since(now) < l.t.Lease; time.Sleep(time.Millisecond) {
			p.mu.Lock()
			if p.failed || p.refused || len(p.answers) == 0 {
				p.renewLocked()
				sent++
			}
			p.mu.Unlock()
		}
	}
}

// renewLocked makes the library note a contact with the follower, unless a real response is about to.
func (p *pipeline) renewLocked() {
	if len(p.answers) > 0 {
		return
	}
	f := &appendFuture{start: time.Now(), resp: raft.AppendEntriesResponse{Success: true}}
	p.answers <- f // has room: all senders hold p.mu
}
