package router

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
)

const (
	// watchBytes is about how much of changes a watch returns at once. A slow client holds no more.
	watchBytes = 64 << 10
	// feedLate is how far behind the newest version a watch may begin for its feed to begin there,
	// too. Other watches wait until the feed has reached them.
	feedLate = 10 * time.Second
	// windowShares is how much of changes a shared feed keeps, measured by what it asks for at once.
	windowShares = 4
	// blockadeGap is after what time without an error a shard does not hold up watches any more.
	blockadeGap = 3 * feedBeat
)

// watches are the watches of this node's clients, and the tails of all nodes' watches.
type watches struct {
	handlerGate // owns the goroutines of the feeds

	tails   tails
	sources atomic.Int64         // shards that the feeds of this node tail
	history func() time.Duration // Options.History

	mu    sync.Mutex
	feeds map[string]*sharedFeed // by what they watch
	next  time.Time              // when a feed may send more requests

	blocking map[kv.ShardID]blockade
}

// blockade is the time in which a shard has held up watches.
type blockade struct{ since, last time.Time }

// block records that a feed waits for a shard, if there is an error.
func (w *watches) block(err *kv.Error) {
	if err == nil || err.Shard == 0 {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.blocking == nil {
		w.blocking = map[kv.ShardID]blockade{}
	}
	now := time.Now()
	b := w.blocking[err.Shard]
	if now.Sub(b.last) > blockadeGap {
		b.since = now
	}
	b.last = now
	w.blocking[err.Shard] = b
}

// WatchesBlocked returns the shards that hold up watches of this node, and since when.
func (r *Router) WatchesBlocked() map[kv.ShardID]time.Time {
	w := &r.watches
	w.mu.Lock()
	defer w.mu.Unlock()
	maps.DeleteFunc(w.blocking, func(_ kv.ShardID, b blockade) bool { return time.Since(b.last) > blockadeGap })
	out := map[kv.ShardID]time.Time{}
	for shard, b := range w.blocking {
		out[shard] = b.since
	}
	return out
}

// sent counts requests of a feed, and returns when it may send more.
func (w *watches) sent(requests int) time.Time {
	w.mu.Lock()
	defer w.mu.Unlock()
	if now := time.Now(); w.next.Before(now) {
		w.next = now
	}
	w.next = w.next.Add(time.Duration(requests) * feedPause)
	return w.next
}

// sharedFeed is one feed for all watches of the same ranges at this node. It keeps a window of the
// latest changes, and never waits for a client. Each watch is a position in the window: the version
// through which it has returned everything.
type sharedFeed struct {
	cancel  context.CancelFunc
	ended   chan struct{}
	watches atomic.Int64 // changed only under watches.mu; the last one ends the feed

	mu            sync.Mutex
	from, through kv.Version // changes are all those above from, up to through
	changes       []*kvpb.Change
	bytes         int           // of changes
	waiting       string        // see kv.Changes
	err           error         // why the feed has ended
	news          chan struct{} // closed with the next answer of the feed
}

// sinceAheadMs is how far the version that a client got from one shard may be ahead of this node's clock.
const sinceAheadMs = 5000

// Watch returns the changes of some ranges in the order of their versions, each once, until ctx ends.
// It answers every second, also without changes. It keeps only a bounded part of the changes, so the
// caller may be slow. While a shard is not available, the watch waits for it.
//
// The last error: kv.CodeCursorExpired if changes above Since are no longer kept, kv.CodeInvalid if
// Since is in the future, kv.CodeDraining, kv.CodeOverloaded, kv.CodeCorrupt. Before the first
// changes also kv.CodeUnavailable and kv.CodeTimeout.
func (r *Router) Watch(ctx context.Context, req kv.WatchRequest) iter.Seq2[kv.Changes, error] {
	return func(yield func(kv.Changes, error) bool) {
		w := watch{r: r, WatchRequest: req, yield: yield}
		begin, err := w.begin(ctx)
		if err == nil && w.pass(kv.Changes{Through: w.at}) {
			err = w.follow(ctx, begin)
		}
		// The feed may have been behind this watch, and have missed only what that has returned.
		for err != nil && kv.CodeOf(err) == kv.CodeCursorExpired && w.at >= kv.AsError(err).Version {
			err = w.follow(ctx, w.at)
		}
		if hook := r.hooks.WatchExpired; hook != nil && kv.CodeOf(err) == kv.CodeCursorExpired {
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
	r     *Router
	at    kv.Version // everything up to it was returned
	yield func(kv.Changes, error) bool
	left  bool // the caller wants no more
}

// begin sets the version above which the watch returns changes, and returns one at which a feed for
// it can begin. From now on, no shard writes anything in the ranges at or below these.
func (w *watch) begin(ctx context.Context) (feed kv.Version, err error) {
	ctx, cancel := bounded(ctx)
	defer cancel()
	r := w.r
	if !r.transactionsSoon(ctx) {
		return 0, kv.Errorf(kv.CodeUnavailable, kv.OutcomeNone, "a node of this cluster runs a release without watches: upgrade all nodes")
	}
	if w.Since == 0 {
		w.at, err = r.Cut(ctx, w.Spans...)
		return w.at, err
	}
	w.at = w.Since
	if latest := max(r.now().UnixMilli()+sinceAheadMs, r.seenMs.Load()); w.Since.Millis() > latest {
		// Clocks may differ. But a version that no shard has reached would use up later ones.
		last, err := r.closeSpans(ctx, w.Spans, 0)
		if err == nil && w.Since > last {
			err = kv.Errorf(kv.CodeInvalid, kv.OutcomeNone, "version %s is in the future", w.Since)
		}
		if err != nil {
			return 0, err
		}
	}
	last, err := r.closeSpans(ctx, w.Spans, w.Since)
	if err != nil || last.Time().Sub(w.Since.Time()) <= feedLate {
		return w.Since, err
	}
	_, err = r.closeSpans(ctx, w.Spans, last)
	return last, err
}

// pass returns changes to the caller, and reports whether it wants more.
func (w *watch) pass(got kv.Changes) bool {
	if hook := w.r.hooks.Watched; hook != nil && len(got.Changes) > 0 {
		hook(len(got.Changes))
	}
	w.at = max(w.at, got.Through)
	w.left = !w.yield(got, nil)
	return !w.left
}

// follow returns changes until the caller wants no more. If there is no feed for them yet, one begins
// at the given version.
func (w *watch) follow(ctx context.Context, begin kv.Version) error {
	s := w.r.joinFeed(w.WatchRequest, begin)
	if s == nil {
		return errDraining()
	}
	defer w.r.leaveFeed(w.WatchRequest, s)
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
	err := w.r.runFeed(ctx, f, w.Spans, func(next kv.Changes) bool {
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
func (r *Router) joinFeed(req kv.WatchRequest, begin kv.Version) *sharedFeed {
	key := feedKey(req)
	r.watches.mu.Lock()
	defer r.watches.mu.Unlock()
	s := r.watches.feeds[key]
	if s == nil {
		s = &sharedFeed{ended: make(chan struct{}), from: begin, through: begin, news: make(chan struct{})}
		ctx, cancel := context.WithCancel(r.watches.base)
		s.cancel = cancel
		if !r.watches.start(func(context.Context) { r.runShared(ctx, req, s) }) {
			cancel()
			return nil
		}
		if r.watches.feeds == nil {
			r.watches.feeds = map[string]*sharedFeed{}
		}
		r.watches.feeds[key] = s
	}
	s.watches.Add(1)
	return s
}

// leaveFeed ends a feed with its last watch.
func (r *Router) leaveFeed(req kv.WatchRequest, s *sharedFeed) {
	r.watches.mu.Lock()
	last := s.watches.Add(-1) == 0
	if last {
		r.watches.forgetLocked(req, s)
	}
	r.watches.mu.Unlock()
	if last {
		s.cancel()
		<-s.ended
	}
}

// forgetLocked makes the next watch of these ranges begin another feed.
func (w *watches) forgetLocked(req kv.WatchRequest, s *sharedFeed) {
	if key := feedKey(req); w.feeds[key] == s {
		delete(w.feeds, key)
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
func (r *Router) runShared(ctx context.Context, req kv.WatchRequest, s *sharedFeed) {
	defer close(s.ended)
	f := &feed{at: s.from, keysOnly: req.KeysOnly, touches: req.Touches, previous: req.Previous, bytes: feedBytes, watches: &s.watches}
	err := r.runFeed(ctx, f, req.Spans, func(got kv.Changes) bool {
		s.add(got, windowShares*len(f.sources)*f.share())
		return true
	})
	if ctx.Err() != nil { // the last watch has left, or
		err = errDraining()
	}
	r.watches.mu.Lock()
	r.watches.forgetLocked(req, s)
	r.watches.mu.Unlock()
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
// answer, which may be only a mark. It reports behind if the window begins later.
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
