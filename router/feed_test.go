package router

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/router/routerpb"
)

// seenChange is a change that a watcher has got, or should get.
type seenChange struct {
	version  kv.Version
	key      string
	value    string
	deleted  bool
	previous kv.Version
}

// watcher watches a range at one node after another, and keeps what it gets.
type watcher struct {
	t          *testing.T
	c          *cluster
	start, end string
	begin, at  kv.Version // zero before the first answer
	seen       []seenChange
}

// watch follows a router's changes until enough reports true or ctx ends.
func (w *watcher) watch(ctx context.Context, r *Router, enough func() bool) {
	for got, err := range r.Watch(ctx, kv.WatchRequest{Spans: []kv.Span{{Start: []byte(w.start), End: []byte(w.end)}}, Since: w.at}) {
		if err != nil {
			if kv.CodeOf(err) == kv.CodeCursorExpired || !kv.AsError(err).Retryable() {
				w.t.Errorf("watch %q to %q: %v", w.start, w.end, err)
			}
			return
		}
		if w.begin == 0 {
			w.begin = got.Through
		}
		if got.Through < w.at {
			w.t.Errorf("a mark at %s after one at %s", got.Through, w.at)
		}
		for _, c := range got.Changes {
			change := seenChange{kv.Version(c.Item.Version), string(c.Item.Key), string(c.Item.Value), c.Deleted, kv.Version(c.Previous)}
			if change.version <= w.at || change.version > got.Through {
				w.t.Errorf("%+v came between the marks %s and %s", change, w.at, got.Through)
			}
			w.seen = append(w.seen, change)
		}
		if w.at = got.Through; enough() {
			return
		}
	}
}

// check compares what was seen with what the shards hold.
func (w *watcher) check() {
	var want []seenChange
	w.c.locked(func() {
		for _, s := range w.c.shards {
			for key, cells := range s.machine.keys {
				if !owns(s.desc, []byte(key)) || key < w.start || w.end != "" && key >= w.end {
					continue
				}
				previous := kv.Version(0)
				for _, c := range cells {
					if v := kv.Version(c.version); v > w.begin {
						want = append(want, seenChange{v, key, string(c.value), c.deleted, previous})
					}
					if previous = kv.Version(c.version); c.deleted {
						previous = 0
					}
				}
			}
		}
	})
	slices.SortFunc(want, func(a, b seenChange) int {
		return cmp.Or(cmp.Compare(a.version, b.version), cmp.Compare(a.key, b.key))
	})
	for i := range max(len(want), len(w.seen)) {
		if i >= len(want) || i >= len(w.seen) || want[i] != w.seen[i] {
			w.t.Errorf("watch %q to %q from %s to %s: change %d of %d:\n got %+v\nwant %+v", w.start, w.end, w.begin, w.at, i, len(want),
				w.seen[min(i, len(w.seen)):min(i+3, len(w.seen))], want[min(i, len(want)):min(i+3, len(want))])
			return
		}
	}
}

func TestWatchSeveralShards(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, "g", "n", "t")
		c.transactions.Store(true)
		c.mustPut("a", "h")
		w := &watcher{t: t, c: c, end: "s"}
		began, done := make(chan struct{}), make(chan struct{})
		go func() {
			defer close(done)
			begin := sync.OnceFunc(func() { close(began) })
			w.watch(context.Background(), c.router(2), func() bool {
				begin()
				return len(w.seen) == 5
			})
		}()
		<-began
		for _, txn := range []string{"h", "a", "z", "o"} {
			c.mustPut(txn)
			time.Sleep(time.Second)
		}
		if _, err := c.router(3).Txn(context.Background(), both("b", "p"), nil); err != nil {
			t.Fatal(err)
		}
		<-done
		w.check()
		if len(w.seen) == 5 && w.seen[3].version != w.seen[4].version {
			t.Errorf("a transaction over two shards was seen as %+v", w.seen[3:])
		}
	})
}

// TestWatchWaitsForAShard has a shard without a leader.
func TestWatchWaitsForAShard(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, "m")
		c.transactions.Store(true)
		c.mustPut("a", "z")
		next, stop := pull(c.router(1), kv.WatchRequest{Spans: []kv.Span{{}}})
		defer stop()
		begin := next().Through
		c.locked(func() { c.shards[3].leader = 0 })
		c.mustPut("a")
		for range 30 {
			if got := next(); len(got.Changes) > 0 || got.Through < begin {
				t.Fatalf("%+v was returned before the other shard is known", got)
			}
		}
		if got := next(); got.Waiting != "shard 3: unavailable" {
			t.Errorf("waiting for %q", got.Waiting)
		}
		if since, blocked := c.router(1).WatchesBlocked()[3]; !blocked || time.Since(since) < 20*time.Second {
			t.Errorf("shard 3 has blocked watches since %s", since)
		}
		c.locked(func() { c.shards[3].leader = 2 })
		for {
			if got := next(); len(got.Changes) > 0 {
				break
			}
		}
		if got := next(); got.Waiting != "" {
			t.Errorf("waiting for %q", got.Waiting)
		}
		time.Sleep(10 * time.Second)
		if blocked := c.router(1).WatchesBlocked(); len(blocked) > 0 {
			t.Errorf("blocked by %v", blocked)
		}
	})
}

// TestWatchesShareAFeed has many watches of the same range at a node. Together they send as many
// tails as one.
func TestWatchesShareAFeed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2, "m") // node 1 leads the first shard, node 2 the second one
		c.transactions.Store(true)
		const watches = 50
		tails := func(watches int) int {
			var nexts []func() kv.Changes
			for range watches {
				next, stop := pull(c.router(1), kv.WatchRequest{Spans: []kv.Span{{}}})
				defer stop()
				next()
				nexts = append(nexts, next)
			}
			c.take()
			c.mustPut("z")
			for _, next := range nexts {
				got := next()
				for len(got.Changes) == 0 {
					got = next()
				}
				if key := string(got.Changes[0].Item.Key); key != "z" {
					t.Errorf("got %q", key)
				}
			}
			return len(slices.DeleteFunc(c.take(), func(k call) bool { return k.method != methodTail }))
		}
		if one, all := tails(1), tails(watches); all > 2*one {
			t.Errorf("%d watches sent %d tails, and one %d", watches, all, one)
		}
	})
}

// TestSlowWatch has a client that does not read while more is written than the window holds.
func TestSlowWatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, "g")
		c.transactions.Store(true)
		fast, stop := pull(c.router(1), kv.WatchRequest{Spans: []kv.Span{{}}})
		defer stop()
		fast()
		slow := &watcher{t: t, c: c}
		goOn, began := make(chan struct{}), make(chan struct{})
		const writes = 400
		done := make(chan struct{})
		go func() {
			defer close(done)
			first := true
			slow.watch(context.Background(), c.router(1), func() bool {
				if first {
					first = false
					close(began)
					<-goOn
				}
				return len(slow.seen) == writes+1
			})
		}()
		<-began
		value := strings.Repeat("x", 10_000)
		for i := range writes {
			if _, err := c.router(1).Txn(context.Background(), put([]string{"a", "h"}[i%2], value), nil); err != nil {
				t.Fatal(err)
			}
		}
		for n := 0; n < writes; n += len(fast().Changes) {
		}
		close(goOn)
		time.Sleep(time.Second)
		c.mustPut("a")
		<-done
		slow.check()
	})
}

// TestWatchBehindTheFeed begins below what the feed of its range still has.
func TestWatchBehindTheFeed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2, "m")
		c.transactions.Store(true)
		c.mustPut("a", "z")
		old := &watcher{t: t, c: c}
		old.watch(context.Background(), c.router(1), func() bool { return true })
		c.mustPut("b", "y", "c")
		time.Sleep(time.Minute)
		c.mustPut("c")
		next, stop := pull(c.router(1), kv.WatchRequest{Spans: []kv.Span{{}}})
		defer stop()
		next()
		old.watch(context.Background(), c.router(1), func() bool { return len(old.seen) == 4 })
		old.check()
	})
}

// TestWatchSeveralRanges leaves out what lies between the ranges.
func TestWatchSeveralRanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2, "m")
		c.transactions.Store(true)
		next, stop := pull(c.router(2), kv.WatchRequest{Spans: []kv.Span{{Start: []byte("a"), End: []byte("c")}, {Start: []byte("l"), End: []byte("p")}}})
		defer stop()
		next()
		c.mustPut("b", "d", "o", "l", "x", "a")
		var seen []string
		for len(seen) < 4 {
			for _, c := range next().Changes {
				seen = append(seen, string(c.Item.Key))
			}
		}
		if !slices.Equal(seen, []string{"b", "o", "l", "a"}) {
			t.Errorf("saw %q", seen)
		}
	})
}

// TestWatchFollowsQuietShards watches a quiet shard beside a busy one: its position has to stay
// within what the busy one keeps.
func TestWatchFollowsQuietShards(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, "m")
		c.transactions.Store(true)
		next, stop := pull(c.router(1), kv.WatchRequest{Spans: []kv.Span{{Start: []byte("b")}}})
		defer stop()
		next()
		for end := time.Now().Add(4 * time.Minute); time.Now().Before(end); {
			c.mustPut("a") // in the quiet shard's neighbourhood, but not watched
			got := next()
			if age := time.Since(got.Through.Time()); len(got.Changes) > 0 || age > 2*time.Minute {
				t.Fatalf("%+v is %s old", got, age)
			}
		}
	})
}

func TestWatchRefusals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, "m")
		c.transactions.Store(true)
		c.mustPut("a")
		for _, err := range c.router(1).Watch(context.Background(), kv.WatchRequest{Spans: []kv.Span{{}}, Since: kv.VersionAt(time.Now().Add(time.Minute).UnixMilli())}) {
			wantError(t, err, kv.CodeInvalid, kv.OutcomeNone)
		}
		for _, err := range c.router(1).Watch(context.Background(), kv.WatchRequest{Spans: []kv.Span{{}}, Since: kv.VersionAt(time.Now().Add(2 * time.Second).UnixMilli())}) {
			if err != nil { // a shard whose leader's clock is ahead may have answered this version
				t.Errorf("a version that is a little ahead: %v", err)
			}
			break
		}
		next, stop := pull(c.router(1), kv.WatchRequest{Spans: []kv.Span{{}}})
		defer stop()
		next()
		go c.router(1).Close()
		for _, err := range c.router(1).Watch(context.Background(), kv.WatchRequest{Spans: []kv.Span{{}}}) {
			if err != nil {
				wantError(t, err, kv.CodeDraining, kv.OutcomeNone)
			}
		}
	})
}

// modelWatch reconnects at random until the run ends, and then sees the rest.
func (m *model) modelWatch(t *testing.T, rng *rand.Rand) (finish func()) {
	w := &watcher{t: t, c: m.c}
	if rng.IntN(2) == 0 {
		w.start, w.end = string(rune('a'+rng.IntN(5))), string(rune('f'+rng.IntN(5)))
	}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		for m.pause(time.Duration(rng.IntN(300)) * time.Millisecond) {
			ctx, cancel := context.WithTimeout(context.Background(), time.Duration(rng.IntN(4000))*time.Millisecond)
			w.watch(ctx, m.c.router(kv.NodeID(1+rng.IntN(4))), func() bool { return rng.IntN(50) == 0 })
			cancel()
		}
	}()
	return func() {
		<-ended
		last, err := m.c.router(1).Cut(context.Background(), kv.Span{})
		if err != nil {
			t.Error(err)
			return
		}
		w.watch(context.Background(), m.c.router(1), func() bool { return w.at >= last })
		w.check()
		m.watched += len(w.seen)
	}
}

// pull returns the changes of a watch one after the other.
func pull(r *Router, req kv.WatchRequest) (next func() kv.Changes, stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	answers, done := make(chan kv.Changes), make(chan struct{})
	go func() {
		defer close(done)
		defer close(answers)
		for got, err := range r.Watch(ctx, req) {
			if err != nil {
				r.log.Debug(fmt.Sprint(err))
				return
			}
			select {
			case answers <- got:
			case <-ctx.Done():
				return
			}
		}
	}()
	return func() kv.Changes { return <-answers }, func() { cancel(); <-done }
}

// TestTailBelowALock closes a shard that holds the lock of a transaction, which may still write below
// that version.
func TestTailBelowALock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, "m")
		c.transactions.Store(true)
		c.mustPut("a", "z")
		begin, err := c.router(1).Cut(context.Background(), kv.Span{})
		if err != nil {
			t.Fatal(err)
		}
		goOn := make(chan struct{})
		c.propose = func(_ kv.NodeID, shard kv.ShardID) error {
			if shard == 2 {
				<-goOn // the transaction has locked its key in the other shard
			}
			return nil
		}
		committed := make(chan uint64)
		go func() {
			_, err := c.router(1).Txn(context.Background(), both("b", "p"), nil)
			if err != nil {
				t.Error(err)
			}
			p, err := c.router(1).Get(context.Background(), []byte("p"), kv.ReadOptions{})
			if err != nil {
				t.Error(err)
			}
			committed <- p.Item.GetVersion()
		}()
		synctest.Wait()
		through := begin + kv.VersionAt(1000)
		resp, err := c.router(1).sendTail(context.Background(), &routerpb.ForwardTail{
			Tail: &kvpb.Tail{Start: []byte("p"), After: uint64(begin)}, Close: uint64(through),
		})
		if err != nil {
			t.Fatal(err)
		}
		close(goOn)
		if version := <-committed; resp.Locked == 0 || version <= resp.Through {
			t.Errorf("the transaction has version %d, and its shard was closed through %d", version, resp.Through)
		}
	})
}
