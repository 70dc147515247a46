package watch

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/router/routerpb"
)

const (
	// feedBytes is how much of changes a feed asks for at once, over all shards. feedsBytes is the
	// same for all feeds of a node.
	feedBytes  = 256 << 10
	feedsBytes = 32 << 20
	// feedBeat is how often a feed answers at least.
	feedBeat = time.Second
	// feedClose is how often a feed closes all shards through the newest version. Otherwise its
	// position would stay where a quiet shard has stopped, until later changes of a busy one are
	// collected.
	feedClose = time.Minute
	// feedCloseMin is the same with a short history.
	feedCloseMin = 5 * time.Second
	// feedSilence is after what time without an answer a shard counts as not available.
	feedSilence = tailWait + 3*tailCheck
	// SourcesMax bounds the shards that the feeds of a node tail at the same time. Each is an
	// open request, and another node reads only 4,096 of them.
	SourcesMax = 4000
	// feedPause is how long a feed pauses after each request before it sends more. The feeds of a node
	// take turns, so that together they send some 1,000 requests a second at most.
	feedPause = time.Millisecond
	// feedPausePerWatch comes on top for each watch that gets the feed's changes, because each answer
	// is written to all of their clients.
	feedPausePerWatch = 200 * time.Microsecond
)

// feed combines the changes of several shards. It has returned each change at or below a version
// exactly once, and none above it. It moves on to the smallest version through which the changes of
// all its sources are known. One goroutine uses it; its calls have others.
type feed struct {
	feeds    *Feeds
	ctx      context.Context
	keysOnly bool
	touches  bool
	previous bool
	bytes    int           // how much it asks for at once
	watches  *atomic.Int64 // that share it; nil = one
	at       kv.Version    // everything up to it was returned
	sources  []*source
	answers  chan tailAnswer
	calls    sync.WaitGroup
	next     time.Time // no request before it
	held     time.Time // since when changes wait for other shards; zero = there are none
	closed   time.Time // when it last had all shards closed through the newest version
	begun    bool      // every source has answered
}

// source is a part of the range. It lies in one shard, as far as the feed knows.
type source struct {
	start, end []byte
	through    kv.Version     // the changes up to it are known
	changes    []*kvpb.Change // those above feed.at, by version
	bytes      int            // of changes
	waiting    bool           // a request waits for the next change
	closing    bool           // a request has the shard closed through a version
	err        *kv.Error      // of the latest request
	answered   bool           // a request has succeeded
	silent     time.Time      // since when requests are unanswered; zero = there are none
}

// tailAnswer is the answer to a request of a source.
type tailAnswer struct {
	of      *source
	closing bool
	resp    *kvpb.ReadResponse
	err     error
}

// runFeed passes on the changes of some ranges above a version until use returns false, ctx ends or
// there is an error. It reports its progress every second.
func (fs *Feeds) runFeed(ctx context.Context, f *feed, spans []kv.Span, use func(kv.Changes) bool) error {
	ctx, cancel := context.WithCancel(ctx)
	f.feeds, f.ctx, f.closed, f.answers = fs, ctx, time.Now(), make(chan tailAnswer)
	defer func() {
		cancel()
		f.calls.Wait()
		fs.Release(len(f.sources))
	}()
	for _, s := range spans {
		if err := f.add(s.Start, s.End, f.at); err != nil {
			return err
		}
	}
	return f.run(use)
}

func (f *feed) run(use func(kv.Changes) bool) error {
	beat := time.NewTicker(feedBeat)
	defer beat.Stop()
	for {
		at := f.at
		if out := f.take(); f.begins() && f.at > at || len(out.Changes) > 0 {
			f.observeHeld()
			if !use(out) {
				return nil
			}
		}
		pause := time.NewTimer(f.ask())
		var err error
		select {
		case a := <-f.answers:
			err = f.note(a)
		case <-pause.C:
		case <-beat.C:
			blocked := f.waiting()
			f.feeds.block(blocked)
			if !use(kv.Changes{Through: f.at, Waiting: waitingFor(blocked)}) {
				return nil
			}
		case <-f.ctx.Done():
			return f.ctx.Err()
		case <-f.feeds.Closing:
			err = errDraining()
		}
		pause.Stop()
		if err != nil {
			return err
		}
	}
}

// begins reports true once: when every source has answered. Their first requests do not wait for
// changes, so that even a client that polls a quiet range briefly gets a current version.
func (f *feed) begins() bool {
	if f.begun || slices.ContainsFunc(f.sources, func(s *source) bool { return !s.answered }) {
		return false
	}
	f.begun = true
	return true
}

// closeEvery returns how often a feed closes all shards through the newest version.
func (fs *Feeds) closeEvery() time.Duration {
	if fs.History == nil {
		return feedClose
	}
	return min(max(fs.History()/10, feedCloseMin), feedClose)
}

// add adds sources for a range whose changes up to a version are known, one for each shard.
func (f *feed) add(start, end []byte, through kv.Version) error {
	parts := f.feeds.Cluster.Overlapping(start, end)
	if !f.feeds.Reserve(max(len(parts), 1)) {
		return kv.Errorf(kv.CodeOverloaded, kv.OutcomeNone, "this node watches too many shards: use another node, or watch a smaller range")
	}
	for i := range max(len(parts), 1) {
		s := &source{start: start, end: end, through: through}
		if i < len(parts)-1 {
			s.end, start = parts[i].End, parts[i].End
		}
		f.sources = append(f.sources, s)
	}
	return nil
}

// take removes and returns the changes that can be returned.
func (f *feed) take() kv.Changes {
	f.at = f.sources[0].through
	for _, s := range f.sources {
		f.at = min(f.at, s.through)
	}
	out := kv.Changes{Through: f.at}
	for _, s := range f.sources {
		n := 0
		for ; n < len(s.changes) && s.changes[n].Item.Version <= uint64(f.at); n++ {
			s.bytes -= proto.Size(s.changes[n])
		}
		out.Changes = append(out.Changes, s.changes[:n]...)
		s.changes = s.changes[n:]
	}
	slices.SortFunc(out.Changes, func(a, b *kvpb.Change) int {
		return cmp.Or(cmp.Compare(a.Item.Version, b.Item.Version), bytes.Compare(a.Item.Key, b.Item.Key))
	})
	return out
}

// ask sends the requests that are needed now, and returns after what time to ask again.
func (f *feed) ask() time.Duration {
	if wait := time.Until(f.next); wait > 0 {
		return wait
	}
	var target, newest kv.Version // the greatest version of a change that is left, and of all
	for _, s := range f.sources {
		newest = max(newest, s.through)
		if n := len(s.changes); n > 0 {
			target = max(target, kv.Version(s.changes[n-1].Item.Version))
		}
	}
	if since := time.Since(f.closed); since > feedCloseMin && since > f.feeds.closeEvery() {
		target, f.closed = newest, time.Now()
	}
	sent, share := 0, f.share()
	for _, s := range f.sources {
		// The source that all others wait for has no changes left, so it always has room.
		behind, room := s.through < target, s.bytes < share
		if room && behind && !s.closing {
			s.closing, sent = true, sent+1
			f.call(s, target)
		} else if room && !behind && !s.waiting {
			s.waiting, sent = true, sent+1
			f.call(s, 0)
		}
	}
	if sent > 0 {
		f.next = f.feeds.sent(sent)
		if f.watches != nil {
			f.next = f.next.Add(time.Duration(f.watches.Load()) * feedPausePerWatch)
		}
	}
	return feedBeat
}

// share returns about how many bytes of changes a source may hold.
func (f *feed) share() int {
	return min(f.bytes/len(f.sources), feedsBytes/int(f.feeds.sources.Load()))
}

// call asks for the changes of a source: the next ones, or all through a version.
func (f *feed) call(s *source, through kv.Version) {
	t := &kvpb.Tail{
		Start: s.start, End: s.end, After: uint64(s.through), LimitBytes: uint32(f.share()),
		KeysOnly: f.keysOnly, Touches: f.touches, Previous: f.previous,
	}
	wait := time.Duration(0)
	if s.answered {
		wait = tailWait
	}
	if s.silent.IsZero() {
		s.silent = time.Now()
	}
	f.calls.Go(func() {
		a := tailAnswer{of: s, closing: through != 0}
		ctx, cancel := context.WithTimeout(f.ctx, tailWait+kv.RequestTimeoutDefault)
		defer cancel()
		if a.closing {
			a.resp, a.err = f.tailThrough(ctx, t, through)
		} else {
			a.resp, a.err = f.feeds.Cluster.Tail(ctx, &routerpb.ForwardTail{Tail: t, WaitUs: uint64(wait.Microseconds())})
		}
		select {
		case f.answers <- a:
		case <-f.ctx.Done():
		}
	})
}

// tailThrough sends a tail that does not wait, and has an idle shard closed through a version. A leader
// of an older release ignores that part of the request, and then needs another one.
func (f *feed) tailThrough(ctx context.Context, t *kvpb.Tail, through kv.Version) (*kvpb.ReadResponse, error) {
	cluster := f.feeds.Cluster
	resp, err := cluster.Tail(ctx, &routerpb.ForwardTail{Tail: t, Close: uint64(through)})
	if err != nil || len(resp.Changes) > 0 || resp.Through >= uint64(through) {
		return resp, err
	}
	if err := cluster.CloseShard(ctx, t.Start, through); err != nil {
		return nil, err
	}
	return cluster.Tail(ctx, &routerpb.ForwardTail{Tail: t})
}

// note adds an answer to its source. Answers may overtake each other. An error ends the watch.
func (f *feed) note(a tailAnswer) error {
	s := a.of
	if a.closing {
		s.closing = false
	} else {
		s.waiting = false
	}
	if s.err = nil; a.err != nil {
		if s.err = kv.AsError(a.err); s.err.Retryable() && s.err.Code != kv.CodeDraining {
			f.next = time.Now().Add(f.feeds.Backoff)
			return nil
		}
		return s.err
	}
	s.answered, s.silent = true, time.Time{}
	if s.waiting || s.closing {
		s.silent = time.Now()
	}
	if !endsWithin(s.end, a.resp.Descriptor_) {
		// The shard has split, or the map was behind.
		rest := a.resp.Descriptor_.End
		if err := f.add(rest, s.end, s.through); err != nil {
			return err
		}
		s.end = rest
	}
	for _, c := range a.resp.Changes {
		if kv.Version(c.Item.Version) > s.through && (len(s.end) == 0 || bytes.Compare(c.Item.Key, s.end) < 0) {
			s.changes = append(s.changes, c)
			s.bytes += proto.Size(c)
		}
	}
	s.through = max(s.through, kv.Version(a.resp.Through))
	if f.held.IsZero() && len(s.changes) > 0 {
		f.held = time.Now()
	}
	return nil
}

// observeHeld reports how long the changes that are returned now have waited for other shards, if
// they have.
func (f *feed) observeHeld() {
	if hook := f.feeds.Held; hook != nil && !f.held.IsZero() {
		hook(time.Since(f.held))
	}
	f.held = time.Time{}
}

// waiting returns the error of a shard that does not answer, nil if all do. The feed may miss changes
// in that shard, whichever source is furthest behind.
func (f *feed) waiting() *kv.Error {
	for _, s := range f.sources {
		if s.err == nil && (s.silent.IsZero() || time.Since(s.silent) < feedSilence) {
			continue
		}
		err := kv.Error{Code: kv.CodeTimeout}
		if s.err != nil {
			err = *s.err
		}
		if d, ok := f.feeds.Cluster.Lookup(s.start); ok && err.Shard == 0 {
			err.Shard = kv.ShardID(d.Shard)
		}
		return &err
	}
	return nil
}

func waitingFor(err *kv.Error) string {
	if err == nil {
		return ""
	}
	return fmt.Sprintf("shard %s: %s", err.Shard, err.Code)
}
