package etcdapi

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"maps"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

const (
	noWatch          = -1 // as a watch id: a refused watch, or all watches
	watchesPerStream = 10_000
	responseBytes    = 1 << 20         // after which a response ends with its revision, or as a fragment
	leaderPatience   = 5 * time.Second // of a stream that requires a leader
)

// watch is one watch of a stream.
type watch struct {
	*pb.WatchCreateRequest
	span      kv.Span
	next      int64 // the first revision that it has not had
	compacted int64 // when it was created; as in etcd, the events of that revision have no previous values
	busy      bool  // it had events since the last tick
}

// watchStream serves many watches from one feed of the whole keyspace. One goroutine runs it.
type watchStream struct {
	*call
	ctx     context.Context
	send    func(*pb.WatchResponse) error
	watches map[int64]*watch
	nextID  int64

	feed     chan batch // nil without watches
	stopFeed func()
	position int64     // the revision through which the feed has delivered
	heard    time.Time // when it last worked
	progress int64     // the revision that a progress request waits for, 0 = none
}

// batch is the next changes of a keyspace, or the error that ends them.
type batch struct {
	changes []*kvpb.Change
	through int64
	blocked bool
	err     error
}

// Watch serves a stream of watches.
func (s *Server) Watch(stream pb.Watch_WatchServer) error {
	return s.watch(stream.Context(), stream.Recv, stream.Send, false)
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
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	_, err := serve(ctx, s, "", func(c *call) (none struct{}, err error) {
		if err := c.EnterWatch(); err != nil {
			return none, err
		}
		w := &watchStream{call: c, ctx: ctx, send: send, watches: map[int64]*watch{}, stopFeed: func() {}}
		defer func() { w.stopFeed() }()
		return none, w.run(receive(ctx, recv), brief)
	})
	return err
}

func (w *watchStream) run(requests <-chan received[*pb.WatchRequest], brief bool) (err error) {
	needsLeader := slices.Contains(metadata.ValueFromIncomingContext(w.ctx, rpctypes.MetadataRequireLeaderKey), rpctypes.MetadataHasLeader)
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for err == nil && (!brief || requests != nil || len(w.watches) > 0) {
		select {
		case r := <-requests:
			if err = r.err; errors.Is(err, io.EOF) {
				requests, err = nil, nil
			} else if err == nil {
				err = w.handle(r.message)
			}
		case b := <-w.feed:
			err = w.deliver(b)
		case <-tick.C:
			if needsLeader && w.feed != nil && time.Since(w.heard) > leaderPatience {
				return rpctypes.ErrGRPCNoLeader
			}
			if err = cmp.Or(w.StillAllowed(), w.stillOpen()); err == nil {
				err = w.notifyIdle()
			}
		case <-w.s.opts.Gateway.Drained():
			return rpctypes.ErrGRPCStopped
		case <-w.ctx.Done():
			return rpctypes.ErrGRPCWatchCanceled
		}
		if err == nil {
			err = w.answerProgress()
		}
	}
	return err
}

func (w *watchStream) handle(r *pb.WatchRequest) error {
	w.Renew()
	if cancel := r.GetCancelRequest(); cancel != nil {
		if w.watches[cancel.WatchId] == nil {
			return nil
		}
		return w.end(cancel.WatchId, 0)
	}
	now, err := w.state()
	switch {
	case err != nil:
		return err
	case r.GetCreateRequest() != nil:
		return w.create(r.GetCreateRequest(), now)
	case r.GetProgressRequest() != nil && len(w.watches) > 0 && w.progress == 0:
		w.progress = now.revision
	}
	return nil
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
	case len(w.watches) >= watchesPerStream:
		return rpctypes.ErrGRPCRequestTooManyRequests.Error()
	}
	return ""
}

func (w *watchStream) create(r *pb.WatchCreateRequest, now state) error {
	if len(r.Key) == 0 {
		r.Key = []byte{0}
	}
	n := &watch{WatchCreateRequest: r, span: w.span(r.Key, r.RangeEnd), next: r.StartRevision, compacted: now.compacted, busy: true}
	created := &pb.WatchResponse{Header: w.s.header(now.revision), Created: true}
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
	if n.next == 0 {
		n.next = now.revision + 1
	}
	w.watches[n.WatchId], created.WatchId = n, n.WatchId
	if err := w.send(created); err != nil {
		return err
	}
	if n.next < now.compacted {
		return w.end(n.WatchId, now.compacted)
	}
	if w.feed == nil || n.next <= w.position {
		w.follow(min(n.next-1, now.revision))
	}
	return nil
}

// end cancels a watch. compacted is not 0 if that is the reason.
func (w *watchStream) end(id, compacted int64) error {
	delete(w.watches, id)
	if len(w.watches) == 0 {
		w.stopFeed()
		w.feed, w.progress = nil, 0
	}
	return w.send(&pb.WatchResponse{Header: w.s.header(w.position), WatchId: id, Canceled: true, CompactRevision: compacted})
}

// follow replaces the feed with one of the changes after a revision.
func (w *watchStream) follow(after int64) {
	w.stopFeed()
	ctx, cancel := context.WithCancel(w.ctx)
	feed, done := make(chan batch), make(chan struct{})
	w.feed, w.position, w.heard = feed, after, time.Now()
	w.stopFeed = func() {
		cancel()
		<-done
	}
	go func() {
		defer close(done)
		for b := range w.changes(ctx, after) {
			select {
			case feed <- b:
			case <-ctx.Done():
				return
			}
		}
	}()
}

// overtaken ends the watches whose next changes were compacted, and goes on with the others.
func (w *watchStream) overtaken(cause error) error {
	w.Renew()
	now, err := w.state()
	if err != nil {
		return err
	}
	if now.compacted <= w.position+1 { // the history is missing for another reason
		return kv.Errorf(kv.CodeUnavailable, kv.OutcomeNone, "watch: %v", cause)
	}
	after := now.revision
	for _, id := range slices.Sorted(maps.Keys(w.watches)) {
		if n := w.watches[id]; n.next >= now.compacted {
			after = min(after, n.next-1)
		} else if err := w.end(id, now.compacted); err != nil {
			return err
		}
	}
	if len(w.watches) > 0 {
		w.follow(after)
	}
	return nil
}

func (w *watchStream) deliver(b batch) error {
	if isCompacted(b.err) {
		return w.overtaken(b.err)
	} else if b.err != nil {
		return b.err
	}
	w.position = max(w.position, b.through)
	previous := map[*kvpb.Change]*mvccpb.KeyValue{}
	for _, n := range w.watches {
		events, err := w.eventsFor(n, b.changes, previous)
		if err == nil {
			err = w.sendEvents(n, events)
		}
		if err != nil {
			return err
		}
		n.next = max(n.next, w.position+1)
	}
	if !b.blocked {
		w.heard = time.Now()
	}
	return nil
}

// eventsFor returns what a watch wants of some changes. previous keeps what was read for other watches.
func (w *watchStream) eventsFor(n *watch, changes []*kvpb.Change, previous map[*kvpb.Change]*mvccpb.KeyValue) (events []*mvccpb.Event, err error) {
	for _, change := range changes {
		if !n.span.Contains(change.Item.Key) || bytes.Equal(change.Item.Key, w.prefix) {
			continue
		}
		e, unwanted := w.event(change), pb.WatchCreateRequest_NOPUT
		if change.Deleted {
			unwanted = pb.WatchCreateRequest_NODELETE
		}
		if e.Kv.ModRevision < n.next || slices.Contains(n.Filters, unwanted) {
			continue
		}
		if n.PrevKv && e.Kv.CreateRevision != e.Kv.ModRevision && e.Kv.ModRevision > n.compacted {
			if previous[change] == nil {
				if previous[change], err = w.previous(change); err != nil {
					return nil, err
				}
			}
			e.PrevKv = previous[change]
		}
		events = append(events, e)
	}
	return events, nil
}

// sendEvents sends events in responses of a moderate size. Only fragments divide a revision.
func (w *watchStream) sendEvents(n *watch, events []*mvccpb.Event) error {
	for len(events) > 0 {
		i, size, within := 1, proto.Size(events[0]), false
		for ; i < len(events); i++ {
			within = events[i].Kv.ModRevision == events[i-1].Kv.ModRevision
			if size += proto.Size(events[i]); size > responseBytes && (n.Fragment || !within) {
				break
			}
		}
		resp := &pb.WatchResponse{Header: w.s.header(w.position), WatchId: n.WatchId, Events: events[:i], Fragment: i < len(events) && within}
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

// notifyIdle tells the stream's position to the watches that want it and had no events lately.
func (w *watchStream) notifyIdle() error {
	for id, n := range w.watches {
		idle := !n.busy
		n.busy = false
		if idle && n.ProgressNotify && n.next == w.position+1 && w.position > 0 {
			if err := w.send(&pb.WatchResponse{Header: w.s.header(w.position), WatchId: id}); err != nil {
				return err
			}
		}
	}
	return nil
}

// answerProgress answers a progress request once the stream has caught up and no watch is ahead of it.
func (w *watchStream) answerProgress() error {
	if w.progress == 0 || w.position < w.progress {
		return nil
	}
	for _, n := range w.watches {
		if n.next > w.position+1 {
			return nil
		}
	}
	w.progress = 0
	return w.send(&pb.WatchResponse{Header: w.s.header(w.position), WatchId: noWatch})
}
