package simnet

import (
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/peer"
)

// Link describes the faults of one directed link. The zero value delivers everything
// immediately and in order.
type Link struct {
	// Drop and Duplicate are probabilities from 0 to 1, drawn for each message. Only Raft's own
	// messages are duplicated: everything else arrives at most once (peer.Mesh).
	Drop      float64
	Duplicate float64
	// DelayMin and DelayMax bound the time a message takes; where they differ,
	// messages overtake one another. DelayMax below DelayMin counts as DelayMin.
	DelayMin, DelayMax time.Duration
	// Cut silently loses everything, including what is in flight.
	Cut bool
}

// DownKind is how a node that is down appears to the others.
type DownKind int

const (
	// Killed: the process is gone, its machine is not. Requests that wait for its
	// answer break at once, new ones are refused and OnUnreachable fires.
	Killed DownKind = iota
	// Lost: the machine has vanished. Requests to it run into their deadlines.
	Lost
)

// Counters counts messages.
type Counters struct {
	Requests   int64 // requests that entered a link
	Answers    int64 // answers that entered a link
	Bytes      int64 // of both, unless they were lost at once
	Delivered  int64 // handed to a handler or to done, duplicates included
	Dropped    int64 // requests and answers lost by Link.Drop
	Answerless int64 // of these, answers
	Duplicated int64 // requests and answers duplicated
	Delayed    int64 // delivered with a delay
	Cut        int64 // lost on a cut link
	Held       int64 // delayed because an end was paused
	Severed    int64 // lost because an end went down or was closed
	Refused    int64 // sends that a missing process refused
	Overflowed int64 // refused because a lane was full
	Expired    int64 // requests that met their deadline
	TwiceDone  int64 // replies beyond a request's first: a bug of the handler
}

// Filter decides about a request that is about to enter a link: false loses it, as a
// cut would. It must not call the Network.
type Filter func(from, to kv.NodeID, method peer.Method, req []byte) bool

// SetFilter sets a filter for all requests, nil for none. Heal does not change it.
func (n *Network) SetFilter(f Filter) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.filter = f
}

type linkKey struct{ from, to kv.NodeID }

// SetLink sets the faults of the link from one node to another.
func (n *Network) SetLink(from, to kv.NodeID, l Link) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.links[linkKey{from, to}] = l
}

// SetZone puts a node into a zone. Nodes without one share a zone.
func (n *Network) SetZone(id kv.NodeID, zone string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.zones[id] = zone
}

// SetZonesApart sets the round trip between nodes of different zones. Half of it is added to the
// delay of each of their links. It is no fault, so Heal does not change it.
func (n *Network) SetZonesApart(roundTrip time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.apart = roundTrip
}

// LinkOf returns the faults of the link from one node to another.
func (n *Network) LinkOf(from, to kv.NodeID) Link {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.linkLocked(from, to)
}

// SetAll sets the faults of all links, including those of future nodes.
func (n *Network) SetAll(l Link) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.base = l
	clear(n.links)
}

// Heal makes every link flawless. Nodes that are paused or down stay so.
func (n *Network) Heal() { n.SetAll(Link{}) }

// Cut cuts or restores the link from one node to another and leaves its other
// faults alone.
func (n *Network) Cut(from, to kv.NodeID, cut bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.cutLocked(from, to, cut)
}

// CutBoth does what Cut does in both directions.
func (n *Network) CutBoth(a, b kv.NodeID, cut bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.cutLocked(a, b, cut)
	n.cutLocked(b, a, cut)
}

// Isolate cuts a node off from all others that exist, or joins it again.
func (n *Network) Isolate(id kv.NodeID, cut bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for other := range n.nodes {
		if other != id {
			n.cutLocked(id, other, cut)
			n.cutLocked(other, id, cut)
		}
	}
}

// Partition cuts every link between nodes of different groups and restores
// those inside a group. Nodes in no group form one together.
func (n *Network) Partition(groups ...[]kv.NodeID) {
	n.mu.Lock()
	defer n.mu.Unlock()
	group := make(map[kv.NodeID]int)
	for i, members := range groups {
		for _, id := range members {
			group[id] = i + 1
		}
	}
	for a := range n.nodes {
		for b := range n.nodes {
			if a != b {
				n.cutLocked(a, b, group[a] != group[b])
			}
		}
	}
}

// Pause holds all messages from and to a node until Resume, when they arrive at
// once. The node itself runs on: its deadlines pass.
func (n *Network) Pause(id kv.NodeID) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.paused[id] = true
}

// Resume ends Pause.
func (n *Network) Resume(id kv.NodeID) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.paused, id)
	n.signalLocked()
}

// Stall holds all messages from one node to another, or lets them arrive at once. Both
// nodes run on.
func (n *Network) Stall(from, to kv.NodeID, stalled bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if stalled {
		n.stalled[linkKey{from, to}] = true
		return
	}
	delete(n.stalled, linkKey{from, to})
	n.signalLocked()
}

// signalLocked has every lane look again.
func (n *Network) signalLocked() {
	for _, nd := range n.nodes {
		for _, l := range nd.lanes {
			l.signal()
		}
	}
}

// Down disconnects a node as if its process or machine had died: everything in flight from and
// to it is lost, and its own requests fail. It stays down until Up, or until a new endpoint
// with its id is started.
func (n *Network) Down(id kv.NodeID, kind DownKind) {
	n.mu.Lock()
	nd := n.nodes[id]
	if nd == nil || nd.state != stateUp {
		n.mu.Unlock()
		return
	}
	nd.state = stateDown
	nd.silent = kind == Lost
	failed := n.severLocked(nd)
	// On its own goroutine: the simulator freezes the disk while it cuts a node off, and a
	// callback may wait for a goroutine that writes.
	nd.wg.Go(func() { failAll(failed) })
	n.mu.Unlock()
}

// Up ends Down for an endpoint that was not closed meanwhile.
func (n *Network) Up(id kv.NodeID) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if nd := n.nodes[id]; nd != nil && nd.state == stateDown {
		nd.state, nd.silent = stateUp, false
		n.returnedLocked(id)
	}
}

// Counters returns what the network has done so far.
func (n *Network) Counters() Counters {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.counts
}

func (n *Network) linkLocked(from, to kv.NodeID) Link {
	if l, ok := n.links[linkKey{from, to}]; ok {
		return l
	}
	return n.base
}

func (n *Network) cutLocked(from, to kv.NodeID, cut bool) {
	l := n.linkLocked(from, to)
	l.Cut = cut
	n.links[linkKey{from, to}] = l
}

// delayLocked draws how long a message takes.
func (n *Network) delayLocked(l Link) time.Duration {
	d := max(l.DelayMin, 0)
	if spread := l.DelayMax - d; spread > 0 {
		d += time.Duration(n.rng.Int64N(int64(spread) + 1))
	}
	return d
}
