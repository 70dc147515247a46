package etcdapi

import (
	"cmp"
	"context"
	"errors"
	"io"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

const (
	noWatch          = -1 // as a watch id: a refused watch, or all watches
	watchesPerStream = 100_000
	watchesPerPort   = 1_000_000
)

// watch is one watch of a stream.
type watch struct {
	*pb.WatchCreateRequest
	inbox     *inbox
	span      kv.Span
	next      int64 // it needs no event of an earlier revision
	compacted int64 // when it was created; as in etcd, the events of that revision have no previous values
	busy      bool  // it had events since the last tick
	behind    bool  // it gets its events from the history
	dueFrom   int64 // see markDue; guarded by feed.mu
}

// watchStream serves many watches. One goroutine runs it.
type watchStream struct {
	*call
	send    func(*pb.WatchResponse) error
	watches map[int64]*watch
	nextID  int64

	feed     *feed // nil before the first watch
	inbox    inbox
	position int64 // watches that are not behind have had everything through this revision
	history  history
	progress int64 // the revision that a progress request waits for, 0 = none
	paused   bool  // the node cannot tell whether the token is still valid
}

// Watch serves a stream of watches.
func (s *Server) Watch(stream pb.Watch_WatchServer) error {
	return s.watch(stream.Context(), stream.Recv, stream.Send, isJSON(stream.Context()))
}

// received is a message of a client's stream, or the error that ends it.
type received[M any] struct {
	message M
	err     error
}

// receive reads a stream until it fails, which it does once its handler has returned.
func receive[M any](ctx context.Context, recv func() (M, error)) <-chan received[M] {
	out := make(chan received[M])
	go func() {
		for err := error(nil); err == nil; {
			var m M
			m, err = recv()
			select {
			case out <- received[M]{m, err}:
			case <-ctx.Done():
				return
			}
		}
	}()
	return out
}

// watch serves a stream. With brief, it ends when it has no watch and can get none any more.
func (s *Server) watch(ctx context.Context, recv func() (*pb.WatchRequest, error), send func(*pb.WatchResponse) error, brief bool) error {
	return serveStream(ctx, s, func(c *call) error {
		w := &watchStream{call: c, send: send, watches: map[int64]*watch{}, inbox: inbox{wake: make(chan struct{}, 1)}}
		s.metrics.watchStreams.Add(1)
		defer w.close()
		return w.run(receive(c.life, recv), brief)
	})
}

func (w *watchStream) close() {
	w.s.metrics.watchStreams.Add(-1)
	for _, n := range w.watches {
		w.remove(n)
	}
	if w.feed != nil {
		w.feed.leave(&w.inbox)
	}
}

func (w *watchStream) run(requests <-chan received[*pb.WatchRequest], brief bool) error {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	wake, rested := w.inbox.wake, time.NewTimer(restMax)
	defer rested.Stop()
	err := w.checkAccess()
	for err == nil && (!brief || requests != nil || len(w.watches) > 0) {
		select {
		case r := <-requests:
			if err = r.err; errors.Is(err, io.EOF) {
				requests, err = nil, nil
			} else if err == nil {
				err = w.handle(r.message)
			}
		case <-wake:
			err = w.sendRecent(nil)
			if rest := w.feed.rest(); rest > 0 {
				wake = nil
				rested.Reset(rest)
			}
		case <-rested.C:
			wake = w.inbox.wake
		case <-w.history.turn:
			err = w.sendHistory()
		case <-tick.C:
			if err = w.checkAccess(); err == nil {
				err = w.notifyIdle()
			}
		case <-w.s.opts.Gateway.Drained():
			return rpctypes.ErrGRPCStopped
		case <-w.life.Done():
			return rpctypes.ErrGRPCWatchCanceled
		}
		if err == nil {
			err = w.answerProgress()
		}
	}
	return err
}

// checkAccess returns an error if the stream has to end. While the node is cut off from the tokens, the stream
// lasts but sends no events.
func (w *watchStream) checkAccess() error {
	err := w.StillAllowed()
	if w.paused = err != nil && kv.CodeOf(err) == kv.CodeUnavailable; w.paused {
		return nil
	}
	return cmp.Or(err, w.stillOpen())
}

func (w *watchStream) handle(r *pb.WatchRequest) (err error) {
	w.Renew()
	var now *kvpb.KeyspaceStatus
	switch create, cancel := r.GetCreateRequest(), r.GetCancelRequest(); {
	case cancel != nil && w.watches[cancel.WatchId] != nil:
		return w.end(w.watches[cancel.WatchId], 0)
	case create != nil:
		if create.StartRevision == 0 {
			now, _, err = w.latestState()
		} else { // clients resume their watches one after another, so this must be quick
			now, err = w.knownState()
		}
		if err == nil {
			err = w.create(create, now)
		}
	case r.GetProgressRequest() != nil && len(w.watches) > 0 && w.progress == 0:
		if now, _, err = w.latestState(); err == nil {
			w.progress = now.Revision
			err = w.sendRecent(nil)
		}
	}
	return err
}

// refusal returns why a watch cannot be created, in etcd's words; "" if it can.
func (w *watchStream) refusal(n *watch) string {
	switch {
	case n.StartRevision < 0:
		return rpctypes.ErrCompacted.Error()
	case empty(n.span):
		return "mvcc: watcher range is empty"
	case w.MayRead(n.span) != nil:
		return rpctypes.ErrGRPCPermissionDenied.Error()
	case n.WatchId != 0 && w.watches[n.WatchId] != nil:
		return "mvcc: duplicate watch ID provided on the WatchStream"
	case len(n.Key)+len(n.RangeEnd) > 2*(kv.KeyBytesMax+1):
		return rpctypes.ErrGRPCRequestTooLarge.Error()
	case len(w.watches) >= watchesPerStream || w.s.metrics.watches.Load() >= watchesPerPort:
		return rpctypes.ErrGRPCRequestTooManyRequests.Error()
	}
	return ""
}

func (w *watchStream) create(r *pb.WatchCreateRequest, now *kvpb.KeyspaceStatus) error {
	if len(r.Key) == 0 {
		r.Key = []byte{0}
	}
	n := &watch{
		WatchCreateRequest: r, inbox: &w.inbox, span: w.span(r.Key, r.RangeEnd),
		next: cmp.Or(r.StartRevision, now.Revision+1), compacted: now.CompactedRevision, busy: true,
	}
	created := &pb.WatchResponse{Header: w.s.header(now.Revision), Created: true}
	if created.CancelReason = w.refusal(n); created.CancelReason != "" {
		created.WatchId, created.Canceled = noWatch, true
		return w.send(created)
	}
	if n.WatchId == 0 {
		for w.watches[w.nextID] != nil {
			w.nextID++
		}
		n.WatchId = w.nextID
		w.nextID++
	}
	if w.feed == nil {
		w.feed = w.s.joinFeed(w.prefix, now.Revision)
	}
	w.watches[n.WatchId], created.WatchId = n, n.WatchId
	w.s.metrics.watches.Add(1)
	w.feed.add(n)
	w.history.crowded = true
	if err := w.send(created); err != nil || n.next >= now.CompactedRevision {
		return err
	}
	return w.end(n, now.CompactedRevision)
}

func (w *watchStream) remove(n *watch) {
	delete(w.watches, n.WatchId)
	delete(w.history.watches, n)
	w.s.metrics.watches.Add(-1)
	if w.feed.remove(n); len(w.watches) == 0 {
		w.progress = 0
	}
}

// end cancels a watch. compacted is not 0 if that is the reason.
func (w *watchStream) end(n *watch, compacted int64) error {
	w.remove(n)
	header := w.s.header(max(w.position, w.s.shown.revision.Load()))
	return w.send(&pb.WatchResponse{Header: header, WatchId: n.WatchId, Canceled: true, CompactRevision: compacted})
}

// notifyIdle sends the stream's position to the watches that want it and had no events lately.
func (w *watchStream) notifyIdle() error {
	if err := w.sendRecent(nil); err != nil || w.paused {
		return err
	}
	for id, n := range w.watches {
		idle := !n.busy
		n.busy = false
		if idle && n.ProgressNotify && w.atPosition(n) {
			if err := w.send(&pb.WatchResponse{Header: w.s.header(w.position), WatchId: id}); err != nil {
				return err
			}
		}
	}
	return nil
}

// atPosition reports whether a client may resume a watch after the stream's position (invariant 3).
func (w *watchStream) atPosition(n *watch) bool { return !n.behind && n.next <= w.position+1 }

// answerProgress answers a progress request once the stream has caught up and no watch is ahead of it.
func (w *watchStream) answerProgress() error {
	if w.progress == 0 || w.position < w.progress || w.paused || len(w.history.watches) > 0 {
		return nil
	}
	for _, n := range w.watches {
		if !w.atPosition(n) {
			return nil
		}
	}
	w.progress = 0
	return w.send(&pb.WatchResponse{Header: w.s.header(w.position), WatchId: noWatch})
}
