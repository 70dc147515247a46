package server

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/quorate-db/quorate/internal/timing"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/peer"
)

const (
	// lagKept is how long a node's pings count after the last one was answered.
	lagKept = 5 * time.Second
)

// lags learns from pings which nodes are short of CPU time: their round trips vary. It is safe for concurrent
// use, and its zero value is ready.
type lags struct {
	mu    sync.Mutex
	nodes map[kv.NodeID]*pings
}

// pings are the latest round trips to one node.
type pings struct {
	took [8]time.Duration
	next int
	last time.Time
}

func (l *lags) add(node kv.NodeID, took time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	p := l.nodes[node]
	if p == nil || time.Since(p.last) > lagKept {
		if l.nodes == nil {
			l.nodes = map[kv.NodeID]*pings{}
		}
		maps.DeleteFunc(l.nodes, func(_ kv.NodeID, p *pings) bool { return time.Since(p.last) > lagKept })
		p = &pings{}
		for i := range p.took {
			p.took[i] = took
		}
		l.nodes[node] = p
	}
	p.took[p.next], p.next, p.last = took, (p.next+1)%len(p.took), time.Now()
}

// delay returns how long messages to a node have lately waited for a processor, at worst. Node 0 stands for any.
func (l *lags) delay(node kv.NodeID) (worst time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if node != 0 {
		return l.nodes[node].delay()
	}
	for _, p := range l.nodes {
		worst = max(worst, p.delay())
	}
	return worst
}

func (p *pings) delay() time.Duration {
	if p == nil || time.Since(p.last) > lagKept {
		return 0
	}
	return (slices.Max(p.took[:]) - slices.Min(p.took[:])) / timing.WaitsPerPing
}

// timedMesh is a mesh that passes the round trips of its pings to lags.
type timedMesh struct {
	*peer.TCP
	lags *lags
}

// Send implements peer.Mesh.
func (t timedMesh) Send(to kv.NodeID, m peer.Method, req []byte, deadline time.Time, done func([]byte, error)) {
	if m != peer.MethodPing {
		t.TCP.Send(to, m, req, deadline, done)
		return
	}
	sent := time.Now()
	t.TCP.Send(to, m, req, deadline, func(resp []byte, err error) {
		if err == nil {
			t.lags.add(to, time.Since(sent))
		}
		done(resp, err)
	})
}
