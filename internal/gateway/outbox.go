package gateway

import (
	"container/list"
	"io"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/quorate-db/quorate/internal/gateway/limit"
)

// A response holds memory and a place among the requests until its client has read it. A client may read
// slowly for as long as no other request needs these. When one does, the gateway disconnects the clients
// that have stalled, beginning with the one that has read nothing for the longest time.
const (
	// PieceBytes is how much of a response an edge writes before it reports progress.
	PieceBytes = 64 << 10
	// Within fastWithin from the start of a write, its pieces double up to fastPieceBytes. That saves a fast client
	// system calls.
	fastWithin, fastPieceBytes = 5 * time.Millisecond, 8 * PieceBytes
	// stallTime is the default of Limits.StallTime.
	stallTime = time.Second
	// unblockingBytes is the size up to which every server buffers a response, so that writing cannot block.
	unblockingBytes = 2 << 10
	// releaseWait bounds how long a request waits for a disconnected client's request to end.
	releaseWait = 200 * time.Millisecond
)

// outboxes lists the outboxes whose clients have something to read.
type outboxes struct {
	stallTime time.Duration

	mu      sync.Mutex
	waiting list.List        // of *Outbox, by their last progress
	shared  map[string]*Hold // by key
}

// Outbox is what one request or stream holds for its client. It is safe for concurrent use.
type Outbox struct {
	g     *Gateway
	place *Place // may be nil

	// Guarded by outboxes.mu.
	element *list.Element // nil while nothing waits for the client
	since   time.Time     // of the last progress
	abort   func()        // ends the response without closing the connection; may be nil
	slots   [2]*limit.Budget
	own     Hold // what the request releases itself
	holds   []*Hold
}

// Hold is counted memory. The outboxes of clients that get the same data share one.
type Hold struct {
	Value any // what is shared

	key   string // "" = not shared
	room  *limit.Budget
	bytes int64
	refs  int // guarded by outboxes.mu
}

// NewOutbox returns the outbox of a stream whose messages may outlast its request. What it holds counts
// as with holdRange, and is released at the latest when the connection leaves.
func (g *Gateway) NewOutbox(place *Place) *Outbox { return &Outbox{g: g, place: place} }

// Hold counts bytes that wait for the client, until Release. It cannot be refused, so an edge asks
// RangesFull before it produces more. If key is not empty, the outboxes that name it share one value, and
// build is called only if there is none yet.
func (o *Outbox) Hold(key string, bytes int64, build func() any) *Hold {
	all := &o.g.outboxes
	h := all.find(key)
	if h == nil {
		h = &Hold{key: key, room: &o.g.ranges, bytes: bytes}
		if build != nil {
			h.Value = build()
		}
		h.room.Force(bytes)
		h = all.share(h)
		o.g.RangesFull()
	}
	all.mu.Lock()
	defer all.mu.Unlock()
	p := o.place
	if p != nil && p.left {
		all.unrefLocked(h)
		return h
	}
	if o.holds = append(o.holds, h); len(o.holds) == 1 {
		o.listLocked()
		if p != nil {
			if p.outboxes == nil {
				p.outboxes = map[*Outbox]struct{}{}
			}
			p.outboxes[o] = struct{}{}
		}
	}
	return h
}

// Release undoes Hold.
func (o *Outbox) Release(h *Hold) {
	all := &o.g.outboxes
	all.mu.Lock()
	defer all.mu.Unlock()
	i := slices.Index(o.holds, h)
	if i < 0 {
		return // the connection has left
	}
	all.unrefLocked(h)
	if o.holds = slices.Delete(o.holds, i, i+1); len(o.holds) == 0 {
		o.unlistLocked()
		if o.place != nil {
			delete(o.place.outboxes, o)
		}
	}
}

// Progress records that the client has taken a piece.
func (o *Outbox) Progress() {
	o.g.outboxes.mu.Lock()
	defer o.g.outboxes.mu.Unlock()
	if o.element != nil {
		o.listLocked()
	}
}

// Write writes a response in pieces, and records its progress.
func (o *Outbox) Write(w io.Writer, b []byte) (written int, err error) {
	for began := time.Now(); written < len(b); {
		size := PieceBytes
		if written > 0 {
			o.Progress()
			if time.Since(began) < fastWithin {
				size = min(written, fastPieceBytes)
			}
		}
		n, err := w.Write(b[written:min(written+size, len(b))])
		if written += n; err != nil {
			return written, err
		}
	}
	return written, nil
}

func (o *Outbox) listLocked() {
	if o.since = time.Now(); o.element == nil {
		o.element = o.g.outboxes.waiting.PushBack(o)
	} else {
		o.g.outboxes.waiting.MoveToBack(o.element)
	}
}

func (o *Outbox) unlistLocked() {
	if o.element != nil {
		o.g.outboxes.waiting.Remove(o.element)
		o.element = nil
	}
}

// bytesLocked returns about how much of a budget the outbox holds.
func (o *Outbox) bytesLocked(b *limit.Budget) (n int64) {
	if o.own.room.CountsIn(b) {
		n = o.own.bytes
	}
	for _, h := range o.holds {
		if h.room.CountsIn(b) {
			n += max(h.bytes/int64(h.refs), 1)
		}
	}
	return n
}

// disconnectLocked ends the response. If abort does not achieve that, the next call closes the connection.
func (o *Outbox) disconnectLocked() {
	if o.abort != nil {
		o.abort()
		o.abort = nil
		o.listLocked()
		return
	}
	if o.unlistLocked(); o.place != nil {
		if tcp, ok := socketOf(o.place.conn).(*net.TCPConn); ok {
			_ = tcp.SetLinger(0) // or the kernel keeps what was not read
		}
		_ = socketOf(o.place.conn).Close()
	}
}

// evict disconnects stalled clients until they free what is needed, and reports whether there was one.
// holds returns how much of it an outbox has.
func (all *outboxes) evict(need int64, holds func(*Outbox) int64) (found bool) {
	all.mu.Lock()
	defer all.mu.Unlock()
	stalled := time.Now().Add(-all.stallTime)
	for e := all.waiting.Front(); e != nil && need > 0; {
		o := e.Value.(*Outbox)
		if e = e.Next(); o.since.After(stalled) {
			break
		}
		if n := holds(o); n > 0 {
			o.disconnectLocked()
			need, found = need-n, true
		}
	}
	return found
}

// makeRoom disconnects stalled clients if bytes do not fit, and reports whether it did.
func (all *outboxes) makeRoom(in *limit.Budget, bytes int64) bool {
	full, lack := in.Lacks(bytes)
	return full != nil && all.evictBytes(full, lack)
}

// evictBytes is evict for the bytes that a budget lacks.
func (all *outboxes) evictBytes(full *limit.Budget, lack int64) bool {
	return all.evict(lack, func(o *Outbox) int64 { return o.bytesLocked(full) })
}

// takeSlot takes a place in a budget of requests: a free one, or that of a stalled client.
func (all *outboxes) takeSlot(b *limit.Budget) bool {
	if b.Take(1) {
		return true
	}
	full, _ := b.Lacks(1)
	if full == nil { // a request has just ended
		return b.Take(1)
	}
	evicted := all.evict(1, func(o *Outbox) int64 {
		if o.slots[0].CountsIn(full) || o.slots[1].CountsIn(full) {
			return 1
		}
		return 0
	})
	return evicted && soon(func() bool { return b.Take(1) })
}

// soon reports whether try succeeds within releaseWait.
func soon(try func() bool) bool {
	for until := time.Now().Add(releaseWait); !try(); time.Sleep(time.Millisecond) {
		if time.Now().After(until) {
			return false
		}
	}
	return true
}

// find returns a reference to the shared hold with a key, nil if there is none.
func (all *outboxes) find(key string) *Hold {
	if key == "" {
		return nil
	}
	all.mu.Lock()
	defer all.mu.Unlock()
	h := all.shared[key]
	if h != nil {
		h.refs++
	}
	return h
}

// share returns a reference to a new hold whose bytes are counted, or to an equal one that came first.
func (all *outboxes) share(h *Hold) *Hold {
	all.mu.Lock()
	defer all.mu.Unlock()
	if first := all.shared[h.key]; first != nil {
		h.room.Release(h.bytes)
		h = first
	} else if h.key != "" {
		if all.shared == nil {
			all.shared = map[string]*Hold{}
		}
		all.shared[h.key] = h
	}
	h.refs++
	return h
}

func (all *outboxes) unref(h *Hold) {
	all.mu.Lock()
	defer all.mu.Unlock()
	all.unrefLocked(h)
}

func (all *outboxes) unrefLocked(h *Hold) {
	if h.refs--; h.refs == 0 {
		delete(all.shared, h.key)
		h.room.Release(h.bytes)
	}
}

// leave releases what the outboxes of a connection hold. p may be nil.
func (all *outboxes) leave(p *Place) {
	if p == nil {
		return
	}
	all.mu.Lock()
	defer all.mu.Unlock()
	for o := range p.outboxes {
		for _, h := range o.holds {
			all.unrefLocked(h)
		}
		o.holds = nil
		o.unlistLocked()
	}
	p.outboxes, p.left = nil, true
}

// RangesFull reports whether the budget of holdRange is used up. If so, it disconnects stalled clients.
func (g *Gateway) RangesFull() bool {
	full := g.ranges.Free() == 0
	if full {
		g.outboxes.makeRoom(&g.ranges, PieceBytes)
	}
	return full
}

// WaitsIn says that the request is about to wait for its client to read from an outbox.
func (r *Request) WaitsIn(o *Outbox) {
	r.leaveQueue(true)
	r.g.outboxes.mu.Lock()
	defer r.g.outboxes.mu.Unlock()
	o.slots = [2]*limit.Budget{r.slot, r.stream}
}

// Send writes a response, or a part of one, and then calls flush unless that is nil. If the client stalls
// while another request needs what this one holds, the gateway calls abort from another goroutine, or closes
// the connection if abort is nil.
func (r *Request) Send(w io.Writer, b []byte, flush func() error, abort func()) (int, error) {
	if r.g == nil || flush == nil && len(b) <= unblockingBytes {
		return w.Write(b)
	}
	r.leaveQueue(true)
	if more := int64(len(b)) - r.answers; len(b) > answerBytesSmall && more > 0 { // encoding has made it larger
		r.responseRoom().Force(more)
		r.answers += more
	}
	all, o := &r.g.outboxes, &r.outbox
	all.mu.Lock()
	*o = Outbox{g: r.g, place: r.info.Place, abort: abort, own: Hold{room: r.room, bytes: r.answers}}
	o.slots = [2]*limit.Budget{r.slot, r.stream}
	if r.changes != nil {
		o.holds = []*Hold{r.changes}
	}
	o.listLocked()
	all.mu.Unlock()
	defer func() {
		all.mu.Lock()
		defer all.mu.Unlock()
		o.unlistLocked()
	}()
	n, err := o.Write(w, b)
	if err == nil && flush != nil {
		err = flush()
	}
	return n, err
}
