package etcdapi

import (
	"bytes"
	"cmp"
	"maps"
	"slices"
	"sort"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/internal/gateway"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

const (
	responseBytes = 1 << 20   // after which a response ends with its revision, or as a fragment
	laggingBytes  = 4 << 20   // of changes that a stream has not sent yet
	historyBytes  = 512 << 10 // of one read of the history
)

// history has the watches of a stream that need changes which the feed no longer has. They share passes over
// the keyspace's history: a watch joins a pass that has not reached it yet, and otherwise waits for the next.
type history struct {
	watches map[*watch]struct{}
	pass    int64            // the revision that the pass has reached
	turn    <-chan time.Time // of its next read; nil without watches
	crowded bool             // a watch was created since the last read
}

func (h *history) add(n *watch) {
	if h.watches == nil {
		h.watches = map[*watch]struct{}{}
	}
	if n.behind, h.watches[n] = true, struct{}{}; h.turn == nil {
		h.turn = time.After(0)
	}
}

// sendRecent sends the feed's changes to the watches that are due, and to those that may have caught up.
func (w *watchStream) sendRecent(caughtUp []*watch) error {
	if w.feed == nil || w.paused {
		return nil
	}
	due, recent := w.feed.take(&w.inbox, w.progress != 0)
	due = slices.DeleteFunc(due, func(n *watch) bool { return n.behind || w.watches[n.WatchId] != n })
	first := recent.through + 1
	due = slices.DeleteFunc(append(due, caughtUp...), func(n *watch) bool {
		if n.behind = n.next <= recent.after; n.behind {
			w.history.add(n)
		} else {
			delete(w.history.watches, n)
			first = min(first, n.next)
		}
		return n.behind
	})
	w.position = recent.through
	from := sort.Search(len(recent.changes), func(i int) bool { return recent.changes[i].Item.Revision >= first })
	changes := recent.changes[from:]
	size := sizeOfAll(changes)
	events, err := w.eventsFor(due, changes)
	if err != nil || size > gateway.PieceBytes && w.s.opts.Gateway.RangesFull() { // they try again with the history
		for _, n := range due {
			w.history.add(n)
		}
		return nil
	}
	// The feed shares its changes. They become a stream's own only if it lags, and the feed drops them.
	if size <= laggingBytes || changes[0].Item.Revision == recent.through {
		size = 0
	}
	return w.deliver(due, events, recent.through, size)
}

// sendHistory makes the next read of a pass. If that fails, a later one tries again.
func (w *watchStream) sendHistory() error {
	h, began := &w.history, time.Now()
	passing := slices.DeleteFunc(slices.Collect(maps.Keys(h.watches)), func(n *watch) bool { return n.next < h.pass })
	if len(passing) == 0 {
		passing = slices.Collect(maps.Keys(h.watches))
	}
	if h.turn = nil; len(passing) == 0 {
		return nil
	}
	if h.turn = time.After(retryPause); w.paused || w.s.opts.Gateway.RangesFull() {
		return nil
	}
	w.Renew()
	changes, through, err := w.readHistory(passing)
	if isCompacted(err) {
		return w.endCompacted(passing)
	}
	var events map[*watch][]*mvccpb.Event
	if err == nil {
		passing = slices.DeleteFunc(passing, func(n *watch) bool { return n.next > through })
		events, err = w.eventsFor(passing, changes)
	}
	if err != nil {
		return nil
	}
	if err := w.deliver(passing, events, through, sizeOfAll(changes)); err != nil {
		return err
	}
	// A client that resumes many watches waits for each to be created. Those requests get most of the time.
	if h.pass, h.turn = through+1, time.After(0); h.crowded {
		h.crowded, h.turn = false, time.After(min(4*time.Since(began)+time.Millisecond, retryPause))
	}
	return w.sendRecent(passing)
}

// readHistory returns the next changes that concern some watches, and the revision through which there are no others.
func (w *watchStream) readHistory(watches []*watch) (changes []*kvpb.Change, through int64, err error) {
	tail, first := &kvpb.Tail{Start: watches[0].span.Start, End: watches[0].span.End, LimitBytes: historyBytes}, watches[0].next
	for _, n := range watches {
		first, tail.Previous = min(first, n.next), tail.Previous || n.PrevKv
		if bytes.Compare(n.span.Start, tail.Start) < 0 {
			tail.Start = n.span.Start
		}
		if len(tail.End) > 0 && (len(n.span.End) == 0 || bytes.Compare(n.span.End, tail.End) > 0) {
			tail.End = n.span.End
		}
	}
	v := &view{revision: first, stale: true}
	if _, err := w.read(v, nil); err != nil {
		return nil, 0, err
	}
	tail.After = uint64(v.version) - 1
	resp, _, err := w.s.opts.Gateway.ReadUnchecked(w.Context(), w.prefix, &kvpb.ReadRequest{Tail: tail}, w.options(v))
	return resp.GetChanges(), resp.GetThroughRevision(), err
}

// endCompacted ends the watches whose next changes were compacted, after a read for some of them has failed.
func (w *watchStream) endCompacted(failed []*watch) error {
	now, _, err := w.latestState()
	if err != nil {
		return nil // the next read finds out again
	}
	compacted := now.CompactedRevision
	if slices.MinFunc(failed, func(a, b *watch) int { return cmp.Compare(a.next, b.next) }).next == compacted {
		compacted++ // its state can be read, but its changes were collected (keyspaces.md, K4)
	}
	byID := func(a, b *watch) int { return cmp.Compare(a.WatchId, b.WatchId) }
	for _, n := range slices.SortedFunc(maps.Keys(w.history.watches), byID) {
		if n.next < compacted {
			if err := w.end(n, compacted); err != nil {
				return err
			}
		}
	}
	return nil
}

// eventsFor returns what each watch wants of some changes.
func (w *watchStream) eventsFor(watches []*watch, changes []*kvpb.Change) (_ map[*watch][]*mvccpb.Event, err error) {
	var index watchIndex
	for _, n := range watches {
		index.add(n)
	}
	events := make(map[*watch][]*mvccpb.Event, len(watches))
	for _, change := range changes {
		unwanted := pb.WatchCreateRequest_NOPUT
		if change.Deleted {
			unwanted = pb.WatchCreateRequest_NODELETE
		}
		var plain, withPrevious *mvccpb.Event // watches share them
		for n := range index.of(change.Item.Key) {
			if change.Item.Revision < n.next || slices.Contains(n.Filters, unwanted) {
				continue
			}
			if plain == nil {
				plain = w.event(change)
			}
			if !n.PrevKv || change.Previous == 0 || change.Item.Revision <= n.compacted {
				events[n] = append(events[n], plain)
				continue
			}
			if withPrevious == nil {
				withPrevious = &mvccpb.Event{Type: plain.Type, Kv: plain.Kv}
				if withPrevious.PrevKv, err = w.previous(change); err != nil {
					return nil, err
				}
			}
			events[n] = append(events[n], withPrevious)
		}
	}
	return events, nil
}

func (c *call) event(change *kvpb.Change) *mvccpb.Event {
	p := c.keyValue(change.Item)
	if change.Deleted {
		return &mvccpb.Event{Type: mvccpb.Event_DELETE, Kv: &mvccpb.KeyValue{Key: p.Key, ModRevision: p.ModRevision}}
	}
	return &mvccpb.Event{Kv: p}
}

// previous returns what a change has replaced; nil if that was compacted, as in etcd.
func (c *call) previous(change *kvpb.Change) (*mvccpb.KeyValue, error) {
	if change.PreviousItem != nil {
		return c.keyValue(change.PreviousItem), nil
	}
	c.Renew()
	defer c.DropRange()
	before, err := c.page(kv.KeySpan(change.Item.Key), &view{version: kv.Version(change.Item.Version) - 1}, paging{limit: 1, values: true})
	if len(before.kvs) > 0 {
		return before.kvs[0], err
	} else if isCompacted(err) {
		err = nil
	}
	return nil, err
}

// deliver sends watches their events, which are all through a revision. ownBytes is the size of the
// changes that stay in memory only for this stream meanwhile.
func (w *watchStream) deliver(watches []*watch, events map[*watch][]*mvccpb.Event, through int64, ownBytes int) error {
	var out *gateway.Outbox
	if ownBytes > gateway.PieceBytes {
		out = outboxOf(w.life, w.s.opts.Gateway)
		defer out.Release(out.Hold("", int64(ownBytes), nil))
	}
	for _, n := range watches {
		if err := w.sendEvents(n, events[n], through); err != nil {
			return err
		}
		if n.next = max(n.next, through+1); out != nil {
			out.Progress()
		}
	}
	return nil
}

// sendEvents sends events in responses of a moderate size. Only fragments divide a revision.
func (w *watchStream) sendEvents(n *watch, events []*mvccpb.Event, through int64) error {
	for len(events) > 0 {
		i, size, within := 1, proto.Size(events[0]), false
		for ; i < len(events); i++ {
			within = events[i].Kv.ModRevision == events[i-1].Kv.ModRevision
			if size += proto.Size(events[i]); size > responseBytes && (n.Fragment || !within) {
				break
			}
		}
		resp := &pb.WatchResponse{Header: w.s.header(through), WatchId: n.WatchId, Events: events[:i], Fragment: i < len(events) && within}
		if i < len(events) {
			resp.Header.Revision = events[i-1].Kv.ModRevision
		}
		if err := w.send(resp); err != nil {
			return err
		}
		events, n.busy = events[i:], true
	}
	return nil
}
