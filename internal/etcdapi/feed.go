package etcdapi

import (
	"bytes"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate-db/quorate/internal/task"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

const (
	// recentBytes is how much of the latest changes a feed keeps for streams that have not sent them yet.
	recentBytes = 8 << 20
	// retryPause is how long a feed or a stream waits after a failed read.
	retryPause = 100 * time.Millisecond
	// A response costs far more than another event in it. So a stream that has sent events rests for
	// restPerWatch for each watch of the port that got the same change, and then sends all that came meanwhile.
	restPerWatch = 300 * time.Microsecond
	restMin      = time.Millisecond
	restMax      = 20 * time.Millisecond
)

// feed follows all changes of the keyspace for all watches of the port. It never waits for a client, and
// queues no events: it only marks the watches that a change concerns as due, and wakes their streams. So a
// watch that is not due has had everything through the feed's position, at no cost.
type feed struct {
	s       *Server
	prefix  []byte
	streams int // guarded by feeds.mu
	stop    func()
	fanOut  atomic.Int64 // the most watches that one of the latest changes concerned

	mu      sync.Mutex
	recent  recent
	bytes   int // of recent.changes
	watches watchIndex
	eager   map[*inbox]bool // want to be woken when the position moves
}

// recent is all changes after one revision and through another, the feed's position.
type recent struct {
	after, through int64
	changes        []*kvpb.Change // only ever appended to, so streams read them without the lock
}

// inbox is where a feed leaves the due watches of a stream.
type inbox struct {
	wake chan struct{}
	due  []*watch // guarded by feed.mu
}

// feeds has the port's feed, which runs while a stream needs it.
type feeds struct {
	mu      sync.Mutex
	current *feed
}

// joinFeed returns the feed, until leave. If there is none, one begins after a revision.
func (s *Server) joinFeed(prefix []byte, revision int64) *feed {
	s.feeds.mu.Lock()
	defer s.feeds.mu.Unlock()
	f := s.feeds.current
	if f == nil || !bytes.Equal(f.prefix, prefix) {
		ctx, cancel := context.WithCancel(s.life)
		var running sync.WaitGroup
		f = &feed{s: s, prefix: prefix, recent: recent{after: revision, through: revision}, eager: map[*inbox]bool{}}
		f.stop = func() {
			cancel()
			running.Wait()
		}
		running.Go(func() { f.run(ctx, revision) })
		s.feeds.current = f
	}
	f.streams++
	return f
}

// leave ends the feed with its last stream, which has removed its watches.
func (f *feed) leave(in *inbox) {
	f.mu.Lock()
	delete(f.eager, in)
	f.mu.Unlock()
	all := &f.s.feeds
	all.mu.Lock()
	f.streams--
	last := f.streams == 0
	if last && all.current == f {
		all.current = nil
	}
	all.mu.Unlock()
	if last {
		f.stop()
	}
}

// run follows the changes after a revision until ctx ends. No error ends it.
func (f *feed) run(ctx context.Context, position int64) {
	var since kv.Version // 0 = that of position
	for ok := true; ok; ok = task.Pause(ctx, retryPause) {
		var err error
		if since == 0 {
			var served kv.Served
			served, err = f.s.readStatus(ctx, f.prefix, kv.ReadOptions{Consistency: kv.Stale, AtRevision: position})
			since = served.At
		}
		if err == nil {
			err = f.follow(ctx, &position, &since)
		}
		if isCompacted(err) || kv.ReasonOf(err) == kvpb.Reason_REASON_FUTURE_REVISION {
			if now, err := f.s.readStatus(ctx, f.prefix, kv.ReadOptions{}); err == nil {
				position, since = now.Keyspace.GetRevision(), 0
				f.skipTo(position)
			}
		}
	}
}

// follow adds the changes above a version until there is an error.
func (f *feed) follow(ctx context.Context, position *int64, since *kv.Version) error {
	keys := kv.Span{Start: f.prefix, End: kv.PrefixEnd(f.prefix)}
	for got, err := range f.s.opts.Gateway.WatchUnchecked(ctx, kv.WatchRequest{Spans: []kv.Span{keys}, Since: *since, Previous: true}) {
		if err != nil {
			return err
		}
		for _, change := range got.Changes {
			// Every revision has a change, except the one at which the keyspace has opened anew.
			if r := change.Item.Revision; r != *position && r != *position+1 {
				return kv.Refused(kvpb.Reason_REASON_COMPACTED, kv.OutcomeNone, "")
			}
			*position = change.Item.Revision
		}
		if *since = max(*since, got.Through); len(got.Changes) > 0 {
			f.publish(got.Changes)
		}
	}
	return nil
}

// publish adds the changes of whole revisions.
func (f *feed) publish(changes []*kvpb.Change) {
	f.mu.Lock()
	defer f.mu.Unlock()
	r := &f.recent
	for len(r.changes) > 0 && (f.bytes > recentBytes || r.changes[0].Item.Revision == r.after) {
		f.bytes -= sizeOf(r.changes[0])
		r.after, r.changes = r.changes[0].Item.Revision, r.changes[1:]
	}
	r.changes, r.through = append(r.changes, changes...), changes[len(changes)-1].Item.Revision
	var fanOut int64
	for _, change := range changes {
		f.bytes += sizeOf(change)
		var concerned int64
		for n := range f.watches.of(change.Item.Key) {
			n.markDue(change.Item.Revision)
			concerned++
		}
		fanOut = max(fanOut, concerned)
	}
	f.fanOut.Store(fanOut)
	f.wakeEager()
}

// rest returns how long a stream waits after it has sent events; 0 if that would save little.
func (f *feed) rest() time.Duration {
	if d := time.Duration(f.fanOut.Load()) * restPerWatch; d >= restMin {
		return min(d, restMax)
	}
	return 0
}

func sizeOf(change *kvpb.Change) int {
	const overhead = 384
	return overhead + len(change.Item.Key) + len(change.Item.Value) + len(change.PreviousItem.GetValue())
}

func sizeOfAll(changes []*kvpb.Change) (n int) {
	for _, change := range changes {
		n += sizeOf(change)
	}
	return n
}

// skipTo moves the position over changes that the feed cannot get. Each stream finds out from the history
// what that means for its watches.
func (f *feed) skipTo(revision int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for n := range f.watches.all() {
		n.markDue(f.recent.through + 1)
	}
	f.recent, f.bytes = recent{after: revision, through: revision}, 0
	f.wakeEager()
}

func (f *feed) wakeEager() {
	for in := range f.eager {
		signal(in.wake)
	}
	clear(f.eager)
}

// markDue notes that a watch may have events from a revision on. The caller holds feed.mu.
func (n *watch) markDue(revision int64) {
	if n.dueFrom == 0 {
		n.dueFrom, n.inbox.due = revision, append(n.inbox.due, n)
		signal(n.inbox.wake)
	}
}

func (f *feed) add(n *watch) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.watches.add(n); n.next <= f.recent.through {
		n.markDue(n.next)
	}
}

func (f *feed) remove(n *watch) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.watches.remove(n)
}

// take returns the due watches of a stream, and the changes through which the others need none. With eager,
// the stream is woken when there are more.
func (f *feed) take(in *inbox, eager bool) ([]*watch, recent) {
	f.mu.Lock()
	defer f.mu.Unlock()
	due := in.due
	for _, n := range due {
		if !n.behind {
			n.next = max(n.next, n.dueFrom)
		}
		n.dueFrom = 0
	}
	if in.due = nil; eager {
		f.eager[in] = true
	}
	return due, f.recent
}
