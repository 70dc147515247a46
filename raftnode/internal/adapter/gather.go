package adapter

import (
	"sync"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/peer"
)

// gatheredMax bounds what is held back for one peer. When it is reached, everything is sent at
// once.
const gatheredMax = 4096

// Gatherer delays messages that are not urgent for a moment, so that those of all shards are
// sent together. In an idle node, heartbeats are expensive not because of their bytes, but
// because each wakes goroutines and threads on both ends; messages that arrive together are
// processed together.
//
// It delays heartbeats, and appends with nothing new for the follower. That is safe because no
// guarantee depends on when a Raft message arrives. Messages with entries, with a new commit index, or
// about an election are never delayed.
//
// The library asks for a heartbeat a tenth to a fifth of Timing.Heartbeat after the last answer, and
// wait is half of it. So heartbeats leave twice within the shortest election timeout and the leader's
// lease, and a leader without writes can lose its office when it is paused for longer than wait.
type Gatherer struct {
	mesh peer.Mesh
	wait time.Duration

	mu     sync.Mutex
	closed bool
	timer  *time.Timer // for the delayed messages; nil if there are none
	held   map[kv.NodeID][]heldMessage
}

// heldMessage is one message that waits.
type heldMessage struct {
	t       *transport
	method  peer.Method
	req     []byte
	timeout time.Duration // from when it is sent
	done    func(resp []byte, err error)
}

// NewGatherer returns a Gatherer that delays messages by at most wait.
func NewGatherer(mesh peer.Mesh, wait time.Duration) *Gatherer {
	return &Gatherer{mesh: mesh, wait: wait, held: map[kv.NodeID][]heldMessage{}}
}

// send sends or delays a message. Its done is called as by Mesh.Send.
func (g *Gatherer) send(to kv.NodeID, m heldMessage) {
	g.mu.Lock()
	g.held[to] = append(g.held[to], m)
	now := g.closed || len(g.held[to]) >= gatheredMax
	if !now && g.timer == nil {
		g.timer = time.AfterFunc(UntilTick(time.Now(), g.wait), g.flushAll)
	}
	g.mu.Unlock()
	if now {
		g.flush(to)
	}
}

// UntilTick returns the time until the wall clock is at a multiple of every: more than zero, at
// most every. Nodes with equal clocks thus send at the same moments, and each wakes once for
// sending and receiving. If clocks differ, only that advantage is lost.
func UntilTick(now time.Time, every time.Duration) time.Duration {
	return every - time.Duration(now.UnixNano())%every
}

// flush sends the delayed messages for a peer. It is called before sending a message that must
// not overtake them.
func (g *Gatherer) flush(to kv.NodeID) {
	g.mu.Lock()
	held := g.held[to]
	delete(g.held, to)
	g.mu.Unlock()
	g.sendAll(to, held)
}

// flushAll sends the delayed messages for all peers.
func (g *Gatherer) flushAll() {
	g.mu.Lock()
	held := g.held
	g.held = make(map[kv.NodeID][]heldMessage, len(held))
	g.timer = nil
	g.mu.Unlock()
	for to, messages := range held {
		g.sendAll(to, messages)
	}
}

func (g *Gatherer) sendAll(to kv.NodeID, held []heldMessage) {
	now := time.Now()
	for _, m := range held {
		if m.t.Replica.Mute() { // it may have become so meanwhile (R12, R13)
			m.done(nil, errMute)
			continue
		}
		g.mesh.Send(to, m.method, m.req, now.Add(m.timeout), m.done)
	}
}

// Close sends the delayed messages, and makes later ones go out at once.
func (g *Gatherer) Close() {
	g.mu.Lock()
	g.closed = true
	if g.timer != nil {
		g.timer.Stop()
	}
	g.mu.Unlock()
	g.flushAll()
}
