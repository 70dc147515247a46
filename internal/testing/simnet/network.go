package simnet

import (
	"container/heap"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/peer"
)

// laneMessagesMax bounds the messages in flight in one lane.
const laneMessagesMax = 1 << 16

// Network connects the endpoints of one test. All its methods may be called from any goroutine
// while it runs.
type Network struct {
	mu        sync.Mutex // guards everything below and the state of all nodes and lanes
	rng       *rand.Rand
	nodes     map[kv.NodeID]*Node // the newest started endpoint of each id
	addresses map[string]kv.NodeID
	links     map[linkKey]Link
	base      Link // of links that are not in links
	paused    map[kv.NodeID]bool
	stalled   map[linkKey]bool
	zones     map[kv.NodeID]string
	apart     time.Duration // the round trip between zones
	bandwidth int           // of each link, in bytes per second; 0 = no limit
	busyUntil map[linkKey]time.Time
	late      map[kv.NodeID]time.Duration
	counts    Counters
	seq       uint64 // of the last message
	filter    Filter // nil: everything passes
}

// New returns a network without nodes and without faults. The seed determines the random faults
// and delays of its links.
func New(seed uint64) *Network {
	return &Network{
		rng:       rand.New(rand.NewPCG(seed, 0x51a0)),
		nodes:     make(map[kv.NodeID]*Node),
		addresses: make(map[string]kv.NodeID),
		links:     make(map[linkKey]Link),
		zones:     make(map[kv.NodeID]string),
		paused:    make(map[kv.NodeID]bool),
		stalled:   make(map[linkKey]bool),
		busyUntil: make(map[linkKey]time.Time),
		late:      make(map[kv.NodeID]time.Duration),
	}
}

// Node returns a new endpoint, which joins the network on Start. Its address is AddressOf(id)
// until SetAddress adds another.
func (n *Network) Node(id kv.NodeID) *Node {
	n.SetAddress(id, AddressOf(id))
	return &Node{
		net:      n,
		id:       id,
		handlers: make(map[peer.Method]peer.Handler),
		calls:    make(map[uint64]*call),
		lanes:    make(map[laneKey]*lane),
		alarmed:  make(map[kv.NodeID]time.Time),
	}
}

// AddressOf is the address under which every node can be dialled.
func AddressOf(id kv.NodeID) string { return "sim-" + id.String() + ":7101" }

// SetAddress makes a node reachable by Dial at an address.
func (n *Network) SetAddress(id kv.NodeID, address string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.addresses[address] = id
}

// Close closes all nodes.
func (n *Network) Close() {
	n.mu.Lock()
	nodes := make([]*Node, 0, len(n.nodes))
	for _, nd := range n.nodes {
		nodes = append(nodes, nd)
	}
	n.mu.Unlock()
	for _, nd := range nodes {
		nd.Close()
	}
}

// message is a request or an answer in flight.
type message struct {
	due      time.Time
	seq      uint64
	from, to *Node
	method   peer.Method
	id       uint64 // of the request, unique at its sender
	answer   bool
	payload  []byte
	err      error // of an answer
	held     bool  // counted as held
}

// laneKey identifies an ordered stream of messages to a node.
type laneKey struct {
	from   kv.NodeID
	class  peer.Class
	answer bool
}

// lane holds the messages in flight in one stream. Its goroutine, owned by the receiving node,
// delivers them one at a time.
type lane struct {
	node  *Node
	queue messageHeap
	wake  chan struct{} // holds one token: look again

	// If links have a bandwidth: when the newest message has left, and when it arrives.
	busyUntil, lastDue time.Time
}

func (l *lane) signal() {
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

// transmitLocked puts a message on its link. It returns false if the lane is full, and true if the
// message is lost.
func (n *Network) transmitLocked(m message) bool {
	if m.answer {
		n.counts.Answers++
	} else {
		n.counts.Requests++
	}
	link := n.linkLocked(m.from.id, m.to.id)
	switch {
	case link.Cut || n.filter != nil && !m.answer && !n.filter(m.from.id, m.to.id, m.method, m.payload):
		n.counts.Cut++
		return true
	case m.to.state != stateUp || m.from.state != stateUp:
		n.counts.Severed++
		return true
	case link.Drop > 0 && n.rng.Float64() < link.Drop:
		n.counts.Dropped++
		if m.answer {
			n.counts.Answerless++
		}
		return true
	}
	l := m.to.laneLocked(laneKey{m.from.id, peer.ClassOf(m.method), m.answer})
	if len(l.queue) >= laneMessagesMax {
		n.counts.Overflowed++
		return false
	}
	n.pushLocked(l, m, link)
	if link.Duplicate > 0 && bearsCopies(m.method) && n.rng.Float64() < link.Duplicate {
		n.counts.Duplicated++
		m.payload = append([]byte(nil), m.payload...) // each receiver owns its own
		n.pushLocked(l, m, link)
	}
	l.signal()
	return true
}

// bearsCopies reports whether requests of a method may be duplicated: only Raft's may (peer.Mesh).
func bearsCopies(m peer.Method) bool {
	class := peer.ClassOf(m)
	return class == peer.ClassRaft || class == peer.ClassBulk
}

func (n *Network) pushLocked(l *lane, m message, link Link) {
	delay := n.delayLocked(link) + n.delayLocked(Link{DelayMax: n.late[m.from.id] + n.late[m.to.id]})
	if n.zones[m.from.id] != n.zones[m.to.id] {
		delay += n.apart / 2
	}
	if delay > 0 {
		n.counts.Delayed++
	}
	n.counts.Bytes += int64(len(m.payload))
	n.seq++
	m.seq = n.seq
	m.due = n.arrivalLocked(l, &m, delay)
	heap.Push(&l.queue, m)
}

// run delivers the lane's messages until its node closes.
func (l *lane) run() {
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	for {
		m, wait, open := l.next()
		switch {
		case !open:
			return
		case m != nil:
			l.node.deliver(m)
		case wait > 0:
			timer.Reset(wait)
			select {
			case <-l.wake:
			case <-timer.C:
			}
		default:
			<-l.wake
		}
	}
}

// next returns the message that is due, or how long to wait for it; 0 = until the lane is
// signalled.
func (l *lane) next() (*message, time.Duration, bool) {
	n := l.node.net
	n.mu.Lock()
	defer n.mu.Unlock()
	for {
		if l.node.state == stateClosed {
			return nil, 0, false
		}
		if len(l.queue) == 0 {
			return nil, 0, true
		}
		top := &l.queue[0]
		if wait := time.Until(top.due); wait > 0 {
			return nil, wait, true
		}
		if n.paused[top.from.id] || n.paused[top.to.id] || n.stalled[linkKey{top.from.id, top.to.id}] {
			if !top.held {
				top.held = true
				n.counts.Held++
			}
			return nil, 0, true
		}
		m := heap.Pop(&l.queue).(message)
		if n.linkLocked(m.from.id, m.to.id).Cut {
			n.counts.Cut++
			continue
		}
		n.counts.Delivered++
		return &m, 0, true
	}
}

// messageHeap orders by time due, then by order sent.
type messageHeap []message

func (h messageHeap) Len() int { return len(h) }
func (h messageHeap) Less(i, j int) bool {
	if !h[i].due.Equal(h[j].due) {
		return h[i].due.Before(h[j].due)
	}
	return h[i].seq < h[j].seq
}
func (h messageHeap) Swap(i, j int) { h[i], h[j] = h[j], h[i] }
func (h *messageHeap) Push(x any)   { *h = append(*h, x.(message)) }
func (h *messageHeap) Pop() any {
	old := *h
	last := old[len(old)-1]
	old[len(old)-1] = message{}
	*h = old[:len(old)-1]
	return last
}
