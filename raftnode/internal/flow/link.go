package flow

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/internal/wire"
	"github.com/quorate-db/quorate/raftnode/peer"
)

const (
	// SmallBytes is the size up to which a message passes those that wait for the window.
	SmallBytes = 8 << 10
	// messageBytesMax bounds a batch of entries, and a part of a larger entry.
	messageBytesMax = 512 << 10
	// unansweredBytesMax is about the most that a peer holds in memory of this node's appends.
	unansweredBytesMax = 16 << 20
	// slowestRate, in bytes per second, gives a message its time if it cannot be sent in parts.
	slowestRate = 64 << 10
	// deadlineFactor times the timeout is the deadline of a message. Senders notice a lack of progress earlier.
	deadlineFactor = 10
)

// Options configure Links.
type Options struct {
	Mesh peer.Mesh
	// Target is how long messages may wait in the queue of a link.
	Target time.Duration
	// Timeout is how long a nearby peer may make no progress.
	Timeout time.Duration
	// Lateness returns how much longer a response from a node may take because CPU time is short.
	Lateness func(kv.NodeID) time.Duration
	// Streams reports whether the cluster is at kv.Level5. nil means that it is not.
	Streams func() bool
}

// Links holds a node's Link to each peer. It is safe for concurrent use.
type Links struct {
	opts Options

	mu sync.Mutex
	to map[kv.NodeID]*Link
}

// NewLinks returns Links. They have no goroutine.
func NewLinks(o Options) *Links { return &Links{opts: o, to: map[kv.NodeID]*Link{}} }

// Streams reports whether all nodes accept long appends, appends in parts, and a wide window of snapshot chunks.
func (all *Links) Streams() bool { return all.opts.Streams != nil && all.opts.Streams() }

// To returns the link to a node.
func (all *Links) To(node kv.NodeID) *Link {
	all.mu.Lock()
	defer all.mu.Unlock()
	l := all.to[node]
	if l == nil {
		l = &Link{all: all, to: node, head: make(chan struct{}, 1), splitting: make(chan struct{}, 1), room: make(chan struct{}, 1)}
		all.to[node] = l
	}
	return l
}

// Link paces the appends of all shards to one peer.
//
// The response to an append also waits for the follower's disk, so it does not measure the link, and one stuck
// replica would hold the window of all. Instead, a marker follows the appends several times in each window. It is a
// request for the peer's clock, which every release answers at once. A connection keeps its order, so the response
// acknowledges all bytes before the marker.
type Link struct {
	all *Links
	to  kv.NodeID

	head       chan struct{} // held by the first of the senders that wait for the window
	splitting  chan struct{} // held by the sender of a message in parts
	room       chan struct{} // holds a value after bytes have left the window
	unanswered atomic.Int64  // bytes of appends
	losses     atomic.Int64  // counts the markers that have failed
	incoming   assembly

	mu                    sync.Mutex
	window                Window
	sent, marked, arrived int64 // bytes in all: sent, followed by a marker, and acknowledged or lost
	oversizeEnd           int64 // the value of sent after the last message that exceeded the window
}

// BatchBytes returns how many bytes of entries the next append should have.
func (l *Link) BatchBytes() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.Crowded() {
		return l.window.MessageBytes(windowFirst)
	}
	return l.window.MessageBytes(messageBytesMax)
}

// Crowded reports whether the peer has so much to store or apply that each shard should send one batch at a time.
func (l *Link) Crowded() bool { return l.unanswered.Load() >= unansweredBytesMax }

// Timeout returns how long the peer may take to make progress.
func (l *Link) Timeout() time.Duration {
	o := &l.all.opts
	l.mu.Lock()
	oversize := max(l.oversizeEnd-l.arrived, 0)
	l.mu.Unlock()
	return o.Timeout + wire.RoundTrip(o.Mesh, l.to) + 2*o.Lateness(l.to) + time.Duration(oversize)*time.Second/slowestRate
}

// Deadline returns the deadline for a message whose sender watches the progress itself.
func (l *Link) Deadline() time.Time { return time.Now().Add(deadlineFactor * l.Timeout()) }

// Sample returns the sample for an acknowledgement that has just arrived from the peer.
func (l *Link) Sample(inFlight int, sent time.Time) Sample {
	o := &l.all.opts
	target := o.Target + o.Lateness(l.to)/2
	return Sample{InFlight: inFlight, Took: time.Since(sent), RoundTrip: wire.RoundTrip(o.Mesh, l.to), Target: target}
}

// Append is an encoded AppendEntries on its way.
type Append struct {
	Data []byte
	// Stop ends all waits when it is closed.
	Stop <-chan struct{}
	// Proceed is called before any bytes leave. An error ends the message.
	Proceed func() error
	// Done is called once, as by peer.Mesh.Send.
	Done func(resp []byte, err error)
}

var errStopped = kv.Errorf(kv.CodeUnavailable, kv.OutcomeNotApplied, "the sender has stopped")

// Send blocks until the window has admitted all of an append, or the append has failed.
func (l *Link) Send(a Append) {
	size, done := int64(len(a.Data)), a.Done
	l.unanswered.Add(size)
	a.Done = func(resp []byte, err error) {
		l.unanswered.Add(-size)
		done(resp, err)
	}
	if size > SmallBytes && l.all.Streams() && size > l.windowBytes()/2 {
		l.sendParts(a)
	} else if err := l.transmit(peer.MethodAppendEntries, a); err != nil {
		a.Done(nil, err)
	}
}

func (l *Link) windowBytes() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return int64(l.window.Bytes())
}

// transmit sends one message when its turn has come. If it returns an error, it does not call a.Done.
func (l *Link) transmit(m peer.Method, a Append) error {
	// Small messages have half a window more, so that the backlog of one shard does not delay the others.
	if len(a.Data) > SmallBytes || l.usage() >= 1.5 {
		select {
		case l.head <- struct{}{}:
			defer func() { <-l.head }()
		case <-a.Stop:
			return errStopped
		}
		for l.usage() >= 1 { // then a marker is in flight, and it has a deadline
			select {
			case <-l.room:
			case <-a.Stop:
				return errStopped
			}
		}
	}
	if err := a.Proceed(); err != nil {
		return err
	}
	through, inFlight := l.count(len(a.Data))
	l.all.opts.Mesh.Send(l.to, m, a.Data, l.Deadline(), a.Done)
	if through > 0 {
		l.mark(through, inFlight)
	}
	return nil
}

// usage returns the share of the window that is in use, or 0 if no marker is in flight.
func (l *Link) usage() float64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.marked == l.arrived {
		return 0
	}
	return float64(l.sent-l.arrived) / float64(l.window.Bytes())
}

// count adds a message to the window. If a marker is due, it returns the marker's position and the bytes in flight.
func (l *Link) count(bytes int) (through int64, inFlight int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	window := l.window.Bytes()
	l.sent += int64(bytes)
	if bytes > window {
		l.oversizeEnd = l.sent
	}
	if l.sent-l.marked < int64(window/8) {
		return 0, 0
	}
	l.marked = l.sent
	return l.sent, int(l.sent - l.arrived)
}

// mark sends a marker.
func (l *Link) mark(through int64, inFlight int) {
	sent := time.Now()
	l.all.opts.Mesh.Send(l.to, peer.MethodClock, []byte{wire.Format}, sent.Add(l.Timeout()), func(_ []byte, err error) {
		sample := l.Sample(inFlight, sent)
		l.mu.Lock()
		switch {
		case through <= l.arrived: // a later marker has covered it
		case err != nil:
			l.window.Lost()
			l.losses.Add(1)
			l.arrived = l.marked
		default:
			l.window.Add(sample)
			l.arrived = through
		}
		l.mu.Unlock()
		select {
		case l.room <- struct{}{}:
		default:
		}
	})
}
