package router

import (
	"context"
	"iter"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/router/internal/watch"
	"github.com/quorate-db/quorate/router/routerpb"
)

const (
	// sinceAheadMs is how far the version that a client got from one shard may be ahead of this node's clock.
	sinceAheadMs = 5000
	// feedLate is how far behind the newest version a watch may begin for its feed to begin there,
	// too. Other watches wait until the feed has reached them.
	feedLate = 10 * time.Second
)

// watches holds the watches of this node's clients, the tails of all nodes, and the owners of their
// goroutines.
type watches struct {
	feeds              *watch.Feeds
	tails              *watch.Tails
	feedGate, tailGate handlerGate
}

func (w *watches) init(r *Router, history func() time.Duration) {
	w.feedGate.init(Limits{ForwardsMax: watch.SourcesMax})
	w.tailGate.init(Limits{ForwardsMax: watch.TailsMax})
	w.tails = watch.NewTails(tailedReplicas{r.local, r}, r.now, w.tailGate.start)
	w.feeds = watch.NewFeeds(watch.Options{
		Cluster: watchedCluster{r.shards, r}, Start: w.feedGate.start, Closing: r.handlers.closing, Backoff: r.timing.BackoffMax,
		History: history, Watched: r.hooks.Watched, Held: r.hooks.WatchHeld, Expired: r.hooks.WatchExpired,
	})
}

func (w *watches) close() {
	w.feedGate.close()
	w.tailGate.close()
}

// Watch returns the changes of some ranges in the order of their versions, each once, until ctx ends.
// It answers every second, also without changes. It keeps only a bounded part of the changes, so the
// caller may be slow. While a shard is not available, the watch waits for it.
//
// The last error: kv.CodeCursorExpired if changes above Since are no longer kept, kv.CodeInvalid if
// Since is in the future, kv.CodeDraining, kv.CodeOverloaded, kv.CodeCorrupt. Before the first
// changes also kv.CodeUnavailable and kv.CodeTimeout.
func (r *Router) Watch(ctx context.Context, req kv.WatchRequest) iter.Seq2[kv.Changes, error] {
	return r.watches.feeds.Watch(ctx, req)
}

// WatchesBlocked returns the shards that hold up watches of this node, and since when.
func (r *Router) WatchesBlocked() map[kv.ShardID]time.Time { return r.watches.feeds.Blocked() }

// WatchedFor is how long a shard counts as watched after a watch has asked this node for its changes.
// A client needs less to notice that its node hangs, and to continue at another one.
const WatchedFor = watch.ServedFor

// Watched reports whether a watch has asked this node for a shard's changes within WatchedFor.
func (r *Router) Watched(shard kv.ShardID) bool { return r.watches.tails.Watched(shard) }

// watchedCluster implements watch.Cluster.
type watchedCluster struct {
	Map
	r *Router
}

func (c watchedCluster) Begin(ctx context.Context, req kv.WatchRequest) (since, feed kv.Version, err error) {
	ctx, cancel := bounded(ctx)
	defer cancel()
	r := c.r
	if !r.transactionsSoon(ctx) {
		return 0, 0, kv.Errorf(kv.CodeUnavailable, kv.OutcomeNone, "a node of this cluster runs a release without watches: upgrade all nodes")
	}
	if since = req.Since; since == 0 {
		since, err = r.Cut(ctx, req.Spans...)
		return since, since, err
	}
	if latest := max(r.now().UnixMilli()+sinceAheadMs, r.seenMs.Load()); since.Millis() > latest {
		// Clocks may differ. But a version that no shard has reached would use up later ones.
		last, err := r.closeSpans(ctx, req.Spans, 0)
		if err == nil && since > last {
			err = kv.Errorf(kv.CodeInvalid, kv.OutcomeNone, "version %s is in the future", since)
		}
		if err != nil {
			return since, 0, err
		}
	}
	last, err := r.closeSpans(ctx, req.Spans, since)
	if err != nil || last.Time().Sub(since.Time()) <= feedLate {
		return since, since, err
	}
	_, err = r.closeSpans(ctx, req.Spans, last)
	return since, last, err
}

func (c watchedCluster) Tail(ctx context.Context, msg *routerpb.ForwardTail) (*kvpb.ReadResponse, error) {
	return c.r.sendTail(ctx, msg)
}

func (c watchedCluster) CloseShard(ctx context.Context, key []byte, through kv.Version) error {
	_, _, err := c.r.closeShard(ctx, key, through)
	return err
}

// tailedReplicas implements watch.Replicas.
type tailedReplicas struct {
	Local
	r *Router
}

func (t tailedReplicas) CheckLeader(shard kv.ShardID) error {
	return t.r.leadsHere(shard, kv.OutcomeNone)
}

func (t tailedReplicas) Close(ctx context.Context, shard kv.ShardID, through kv.Version) error {
	ctx, cancel := context.WithTimeout(ctx, t.r.timing.Attempt)
	defer cancel()
	logged, err := t.CloseThrough(ctx, shard, through, emptyCommand())
	if hook := t.r.hooks.Closed; hook != nil && err == nil {
		hook(logged)
	}
	return err
}
