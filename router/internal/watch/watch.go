// Package watch follows the changes of ranges over several shards (docs/internals/watches.md).
//
//	watch.go                one client's watch, and the window that watches of the same ranges share
//	feed.go                 the changes of several shards, merged in the order of versions
//	tails.go, tailindex.go  the leader's side: requests that wait for a shard's next change
package watch

import (
	"cmp"
	"context"
	"encoding/binary"
	"iter"
	"maps"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/router/routerpb"
)

const (
	// watchBytes is about how much of changes a watch returns at once. A slow client holds no more.
	watchBytes = 64 << 10
	// windowShares is how much of changes a shared feed keeps, measured by what it asks for at once.
	windowShares = 4
	// blockadeGap is after what time without an error a shard does not hold up watches any more.
	blockadeGap = 3 * feedBeat
)

// Starter runs a function on a goroutine that the router owns, with a context that ends when the router
// closes. It reports false if the router has closed, or runs too many.
type Starter func(func(context.Context)) bool

// Cluster is what watches need of the router.
type Cluster interface {
	// Lookup, Overlapping: see router.Map.
	Lookup(key []byte) (*kvpb.ShardDescriptor, bool)
	Overlapping(start, end []byte) []*kvpb.ShardDescriptor
	// Begin returns the version above which a watch returns changes, and one at which a feed for it can
	// begin. From then on, no shard writes anything in the ranges at or below these.
	Begin(ctx context.Context, req kv.WatchRequest) (since, feed kv.Version, err error)
	// Tail sends a tail to the leader of the shard that owns its first key. The response covers only
	// that shard's keys.
	Tail(ctx context.Context, msg *routerpb.ForwardTail) (*kvpb.ReadResponse, error)
	// CloseShard makes sure that the shard of a key writes nothing more at or below a version.
	CloseShard(ctx context.Context, key []byte, through kv.Version) error
}

// Options configure Feeds.
type Options struct {
	Cluster Cluster
	Start   Starter
	Closing <-chan struct{} // closed when the node shuts down
	Backoff time.Duration   // the pause after a tail has failed

	// Each of these may be nil. See router.Options.History and router.Hooks.
	History func() time.Duration
	Watched func(changes int)
	Held    func(time.Duration)
	Expired func()
}

// Feeds serves the watches of this node's clients.
type Feeds struct {
	Options
	sources atomic.Int64 // open tails

	mu       sync.Mutex
	feeds    map[string]*sharedFeed // by what they watch
	next     time.Time              // when a feed may send more requests
	blocking map[kv.ShardID]blockade
}

// NewFeeds returns a Feeds. It starts nothing.
func NewFeeds(o Options) *Feeds {
	return &Feeds{Options: o, feeds: map[string]*sharedFeed{}, blocking: map[kv.ShardID]blockade{}}
}

// Reserve counts n more open tails, and reports false if that would exceed SourcesMax.
func (fs *Feeds) Reserve(n int) bool {
	if fs.sources.Add(int64(n)) > SourcesMax {
		fs.Release(n)
		return false
	}
	return true
}

// Release undoes Reserve.
func (fs *Feeds) Release(n int) { fs.sources.Add(int64(-n)) }

// blockade is the time in which a shard has held up watches.
type blockade struct{ since, last time.Time }

// block records that a feed waits for a shard, if there is an error.
func (fs *Feeds) block(err *kv.Error) {
	if err == nil || err.Shard == 0 {
		return
	}
	fs.mu.Lock()
	defer fs.mu.Unlock()
	now := time.Now()
	b := fs.blocking[err.Shard]
	if now.Sub(b.last) > blockadeGap {
		b.since = now
	}
	b.last = now
	fs.blocking[err.Shard] = b
}

// Blocked returns the shards that hold up watches of this node, and since when.
func (fs *Feeds) Blocked() map[kv.ShardID]time.Time {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	maps.DeleteFunc(fs.blocking, func(_ kv.ShardID, b blockade) bool { return time.Since(b.last) > blockadeGap })
	out := map[kv.ShardID]time.Time{}
	for shard, b := range fs.blocking {
		out[shard] = b.since
	}
	return out
}

// sent counts requests of a feed, and returns when it may send more.
func (fs *Feeds) sent(requests int) time.Time {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if now := time.Now(); fs.next.Before(now) {
		fs.next = now
	}
	fs.next = fs.next.Add(time.Duration(requests) * feedPause)
	return fs.next
}

// sharedFeed is one feed for all watches of the same ranges at this node. It keeps a window of the
// latest changes, and never waits for a client. Each watch is a position in the window: the version
// through which it has returned everything.
type sharedFeed struct {
	cancel  context.CancelFunc
	ended   chan struct{}
	watches atomic.Int64 // changed only under Feeds.mu; the last one ends the feed

	mu            sync.Mutex
	from, through kv.Version // changes are all those above from, up to through
	changes       []*kvpb.Change
	bytes         int           // of changes
	waiting       string        // see kv.Changes
	err           error         // why the feed has ended
	news          chan struct{} // closed with the next answer of the feed
}

// Watch implements Router.Watch.
func (fs *Feeds) Watch(ctx context.Context, req kv.WatchRequest) iter.Seq2[kv.Changes, error] {
	return func(yield func(kv.Changes, error) bool) {
		w := watch{feeds: fs, WatchRequest: req, yield: yield}
		since, begin, err := fs.Cluster.Begin(ctx, req)
		w.at = since
		if err == nil && w.pass(kv.Changes{Through: w.at}) {
			err = w.follow(ctx, begin)
		}
		// The feed may have been behind this watch, and have missed only what that has returned.
		for err != nil && kv.CodeOf(err) == kv.CodeCursorExpired && w.at >= kv.AsError(err).Version {
			err = w.follow(ctx, w.at)
		}
		if hook := fs.Expired; hook != nil && kv.CodeOf(err) == kv.CodeCursorExpired {
			hook()
		}
		if err != nil && !w.left && ctx.Err() == nil {
			yield(kv.Changes{}, err)
		}
	}
}

// watch is a watch of one client.
type watch struct {
	kv.WatchRequest
	feeds *Feeds
	at    kv.Version // everything up to it was returned
	yield func(kv.Changes, error) bool
	left  bool // the caller wants no more
}

// pass returns changes to the caller, and reports whether it wants more.
func (w *watch) pass(got kv.Changes) bool {
	if hook := w.feeds.Watched; hook != nil && len(got.Changes) > 0 {
		hook(len(got.Changes))
	}
	w.at = max(w.at, got.Through)
	w.left = !w.yield(got, nil)
	return !w.left
}

// follow returns changes until the caller wants no more. If there is no feed for them yet, one begins
// at the given version.
func (w *watch) follow(ctx context.Context, begin kv.Version) error {
	s := w.feeds.joinFeed(w.WatchRequest, begin)
	if s == nil {
		return errDraining()
	}
	defer w.feeds.leaveFeed(w.WatchRequest, s)
	for !w.left {
		got, behind, err := s.next(ctx, w.at)
		if err != nil {
			return err
		}
		if !behind {
			w.pass(got)
		} else if err := w.catchUp(ctx, s); err != nil {
			return err
		}
	}
	return nil
}

// catchUp serves a watch whose next changes are no longer in the window. It reads them from the shards.
func (w *watch) catchUp(ctx context.Context, s *sharedFeed) error {
	var got kv.Changes
	f := &feed{at: w.at, keysOnly: w.KeysOnly, touches: w.Touches, previous: w.Previous, bytes: watchBytes}
	err := w.feeds.runFeed(ctx, f, w.Spans, func(next kv.Changes) bool {
		if len(next.Changes) > 0 || s.has(next.Through) {
			got = next
			return false
		}
		return w.pass(next)
	})
	if err == nil && !w.left {
		w.pass(got) // the feed has ended, and holds nothing while the client reads
	}
	return err
}

// joinFeed returns the feed for a watch, until leaveFeed. It returns nil if the node is shutting down.
func (fs *Feeds) joinFeed(req kv.WatchRequest, begin kv.Version) *sharedFeed {
	key := feedKey(req)
	fs.mu.Lock()
	defer fs.mu.Unlock()
	s := fs.feeds[key]
	if s == nil {
		s = &sharedFeed{ended: make(chan struct{}), from: begin, through: begin, news: make(chan struct{})}
		ctx, cancel := context.WithCancel(context.Background())
		s.cancel = cancel
		if !fs.Start(func(router context.Context) {
			defer context.AfterFunc(router, cancel)()
			fs.runShared(ctx, req, s)
		}) {
			cancel()
			return nil
		}
		fs.feeds[key] = s
	}
	s.watches.Add(1)
	return s
}

// leaveFeed ends a feed with its last watch.
func (fs *Feeds) leaveFeed(req kv.WatchRequest, s *sharedFeed) {
	fs.mu.Lock()
	last := s.watches.Add(-1) == 0
	if last {
		fs.forgetLocked(req, s)
	}
	fs.mu.Unlock()
	if last {
		s.cancel()
		<-s.ended
	}
}

// forgetLocked makes the next watch of these ranges begin another feed.
func (fs *Feeds) forgetLocked(req kv.WatchRequest, s *sharedFeed) {
	if key := feedKey(req); fs.feeds[key] == s {
		delete(fs.feeds, key)
	}
}

// feedKey is equal for watches that can share a feed.
func feedKey(req kv.WatchRequest) string {
	key := strconv.AppendBool(strconv.AppendBool(nil, req.KeysOnly), req.Touches)
	key = strconv.AppendBool(key, req.Previous)
	for _, s := range req.Spans {
		key = binary.AppendUvarint(key, uint64(len(s.Start)))
		key = append(key, s.Start...)
		key = binary.AppendUvarint(key, uint64(len(s.End)))
		key = append(key, s.End...)
	}
	return string(key)
}

// runShared runs a shared feed until its last watch leaves or there is an error.
func (fs *Feeds) runShared(ctx context.Context, req kv.WatchRequest, s *sharedFeed) {
	defer close(s.ended)
	f := &feed{at: s.from, keysOnly: req.KeysOnly, touches: req.Touches, previous: req.Previous, bytes: feedBytes, watches: &s.watches}
	err := fs.runFeed(ctx, f, req.Spans, func(got kv.Changes) bool {
		s.add(got, windowShares*len(f.sources)*f.share())
		return true
	})
	if ctx.Err() != nil { // the last watch has left, or
		err = errDraining()
	}
	fs.mu.Lock()
	fs.forgetLocked(req, s)
	fs.mu.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.err = err
	close(s.news)
}

// add adds an answer of the feed to the window, and removes the oldest changes if it held more than
// some bytes. So the latest answer is always complete.
func (s *sharedFeed) add(got kv.Changes, bytesMax int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	n := 0
	for ; len(got.Changes) > 0 && n < len(s.changes) && (s.bytes > bytesMax || s.changes[n].Item.Version == uint64(s.from)); n++ {
		s.from = kv.Version(s.changes[n].Item.Version)
		s.bytes -= changeSize(s.changes[n])
	}
	clear(s.changes[:n])
	s.changes = append(s.changes[n:], got.Changes...)
	for _, c := range got.Changes {
		s.bytes += changeSize(c)
	}
	s.through, s.waiting = got.Through, got.Waiting
	close(s.news)
	s.news = make(chan struct{})
}

// has reports whether the window has all changes above a version.
func (s *sharedFeed) has(after kv.Version) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return after >= s.from
}

// next returns the next changes above a version. If there are none yet, it returns the feed's next
// answer, which may only report progress. It reports behind if the window begins later.
func (s *sharedFeed) next(ctx context.Context, after kv.Version) (got kv.Changes, behind bool, err error) {
	for waited := false; ; waited = true {
		s.mu.Lock()
		got, behind, err = s.after(after), after < s.from, s.err
		news := s.news
		s.mu.Unlock()
		switch {
		case behind:
			return got, true, nil
		case len(got.Changes) > 0:
			return got, false, nil
		case err != nil || waited:
			return got, false, err
		}
		select {
		case <-news:
		case <-ctx.Done():
			return got, false, ctx.Err()
		}
	}
}

// after returns changes above a version. Those of a version come together.
func (s *sharedFeed) after(after kv.Version) kv.Changes {
	from, _ := slices.BinarySearchFunc(s.changes, uint64(after)+1, func(c *kvpb.Change, v uint64) int {
		return cmp.Compare(c.Item.Version, v)
	})
	to := from
	for size := 0; to < len(s.changes); to++ {
		if size >= watchBytes && s.changes[to].Item.Version != s.changes[to-1].Item.Version {
			return kv.Changes{Changes: slices.Clone(s.changes[from:to]), Through: kv.Version(s.changes[to-1].Item.Version)}
		}
		size += changeSize(s.changes[to])
	}
	return kv.Changes{Changes: slices.Clone(s.changes[from:]), Through: max(after, s.through), Waiting: s.waiting}
}

func changeSize(c *kvpb.Change) int {
	return len(c.Item.Key) + len(c.Item.Value) + len(c.PreviousItem.GetValue()) + 64
}

func errDraining() error {
	return kv.Errorf(kv.CodeDraining, kv.OutcomeNone, "this node is shutting down")
}
