package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/quorate-db/quorate/internal/server"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// watchersMax is how many clients watch ranges.
const watchersMax = 3

// watcher watches a range at one node after another, and applies the changes to a copy of it (C13).
// If a change were missing, repeated or out of order, it would not fit the copy, or the copy would
// not be the range in the end.
type watcher struct {
	c     *Cluster
	h     *history
	rng   *rand.Rand
	span  kv.Span
	at    kv.Version            // what the copy holds; 0 = there is none yet
	items map[string]*kvpb.Item // the copy
}

func newWatcher(c *Cluster, h *history, id int) *watcher {
	w := &watcher{c: c, h: h, rng: c.rng(uint64(7000 + id))}
	if id > 0 { // the first one watches everything
		from := w.rng.IntN(c.config.Shards)
		w.span = kv.Span{Start: []byte(crossedKey(from, 0)), End: []byte(keyOf(from+1+w.rng.IntN(c.config.Shards-from), 1, 0))}
	}
	return w
}

// run watches until stop is closed.
func (w *watcher) run(stop <-chan struct{}) {
	for {
		select {
		case <-stop:
			return
		case <-time.After(time.Duration(w.rng.Int64N(int64(time.Second)))):
		}
		w.once(func() bool {
			select {
			case <-stop:
				return true
			default:
				return w.rng.IntN(100) == 0
			}
		})
		if w.rng.IntN(5) == 0 {
			w.compare()
		}
	}
}

// once watches at one node for up to 20 s, or until enough reports true. That is called each second.
func (w *watcher) once(enough func() bool) {
	n := w.c.nodes[w.rng.IntN(len(w.c.nodes))]
	running, epoch := n.current()
	if running == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Duration(w.rng.Int64N(int64(20*time.Second))))
	defer cancel()
	if w.at == 0 {
		at, err := running.Router().Cut(ctx, w.span)
		if err == nil {
			w.items, err = w.read(ctx, running, at)
		}
		if err != nil || n.crashedSince(epoch) {
			return
		}
		w.at = at
	}
	for got, err := range running.Router().Watch(ctx, kv.WatchRequest{Spans: []kv.Span{w.span}, Since: w.at}) {
		switch {
		case n.crashedSince(epoch):
			return
		case kv.CodeOf(err) == kv.CodeCursorExpired:
			w.at = 0 // the range was not available for longer than the history reaches back
			return
		case err != nil:
			return
		}
		if w.apply(got, n); enough() {
			return
		}
	}
}

// apply applies changes to the copy.
func (w *watcher) apply(got kv.Changes, n *Node) {
	if got.Through < w.at {
		w.c.watch.violation("C13: %s returns a mark at %s after one at %s", n.name, got.Through, w.at)
	}
	for _, c := range got.Changes {
		key, version := string(c.Item.Key), kv.Version(c.Item.Version)
		if version <= w.at || version > got.Through {
			w.c.watch.violation("C13: %s returns a change of %s at %s between the marks %s and %s", n.name, key, version, w.at, got.Through)
		}
		if had := w.items[key].GetVersion(); c.Previous != had {
			w.c.watch.violation("C13: %s returns a change of %s at %s that replaces version %d, but %d was seen last", n.name, key, version, c.Previous, had)
		}
		if w.items[key] = c.Item; c.Deleted {
			delete(w.items, key)
		} else if strings.HasSuffix(key, "/lock") {
			w.h.fenced.create(string(c.Item.Value))
		}
	}
	w.at = got.Through
	w.h.count(func(o *OpCounts) { o.Watched += len(got.Changes) })
}

// read reads the range as it was at a version.
func (w *watcher) read(ctx context.Context, running *server.Node, at kv.Version) (map[string]*kvpb.Item, error) {
	items := map[string]*kvpb.Item{}
	req := kv.ScanRequest{Start: w.span.Start, End: w.span.End, Limit: 1000, Read: kv.ReadOptions{At: at}}
	for {
		page, err := running.Router().Scan(ctx, req)
		if err != nil {
			return nil, err
		}
		for _, item := range page.Items {
			items[string(item.Key)] = item
		}
		if req.Start = page.Resume; !page.More {
			return items, nil
		}
	}
}

// compare compares the copy with the range as it was at the watcher's position. It reports false if
// the range could not be read.
func (w *watcher) compare() bool {
	n := w.c.nodes[w.rng.IntN(len(w.c.nodes))]
	running, epoch := n.current()
	if running == nil || w.at == 0 {
		return false
	}
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	items, err := w.read(ctx, running, w.at)
	if err != nil || n.crashedSince(epoch) {
		return false
	}
	for key, item := range items {
		if has := w.items[key]; has.GetVersion() != item.Version || string(has.GetValue()) != string(item.Value) {
			w.c.watch.violation("C13: at %s, %s holds %q of version %d; the changes until then left %q of version %d", w.at, key, item.Value, item.Version, has.GetValue(), has.GetVersion())
		}
	}
	for key, has := range w.items {
		if items[key] == nil {
			w.c.watch.violation("C13: at %s, there is no %s; the changes until then left version %d", w.at, key, has.Version)
		}
	}
	return true
}

// finish sees the rest of the changes, when all faults have ended.
func (w *watcher) finish() {
	var last kv.Version
	err := w.c.await(settleWithin, time.Second, func() string {
		if last == 0 {
			ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
			defer cancel()
			last, _ = w.c.members()[0].server().Router().Cut(ctx, w.span)
		}
		w.once(func() bool { return w.at >= last })
		if last == 0 || w.at < last || !w.compare() {
			return fmt.Sprintf("a watch of %q to %q is at %s, before %s", w.span.Start, w.span.End, w.at, last)
		}
		return ""
	})
	if err != nil {
		w.c.watch.violation("C13: %v", err)
	}
}
