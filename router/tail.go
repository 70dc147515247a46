package router

import (
	"bytes"
	"context"
	"maps"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/router/routerpb"
)

const (
	// tailWait is how long a shard's leader keeps a tail without changes.
	tailWait = 5 * time.Second
	// tailCheck is how often it looks whether tails have waited for so long, and whether it still
	// leads.
	tailCheck = time.Second
	// tailsMax bounds the tails that wait at one node.
	tailsMax = 1 << 15
)

// tail returns the changes of a range above a version, from the leader of the shard that owns
// t.Start. The answer covers only what that shard owns. If there are no changes, it comes after wait.
//
// If waited is not 0, t is one key, and the answer is whether it exists: see routerpb.ForwardTail.
func (r *Router) tail(ctx context.Context, t *kvpb.Tail, wait, waited time.Duration) (*kvpb.ReadResponse, error) {
	return r.sendTail(ctx, &routerpb.ForwardTail{WaitUs: uint64(wait / time.Microsecond), Tail: t, WaitedUs: uint64(waited / time.Microsecond)})
}

// tailThrough is tail without waiting. If the shard is idle, its leader closes it through a version
// first.
func (r *Router) tailThrough(ctx context.Context, t *kvpb.Tail, through kv.Version) (*kvpb.ReadResponse, error) {
	return r.sendTail(ctx, &routerpb.ForwardTail{Tail: t, Close: uint64(through)})
}

func (r *Router) sendTail(ctx context.Context, msg *routerpb.ForwardTail) (*kvpb.ReadResponse, error) {
	a := attempts{r: r, op: OpRead}
	for {
		d, err := r.locate(msg.Tail.Start, kv.OutcomeNone)
		if err == nil {
			var resp *kvpb.ReadResponse
			if resp, err = r.tailOnce(ctx, &a, d, msg); err == nil {
				return resp, nil
			}
		}
		if err := a.again(ctx, err); err != nil {
			return nil, err
		}
	}
}

// tailOnce makes one attempt. A leader that is paused does not answer. Then the shard has another
// one by the time at which the attempt ends.
func (r *Router) tailOnce(ctx context.Context, a *attempts, d *kvpb.ShardDescriptor, t *routerpb.ForwardTail) (*kvpb.ReadResponse, error) {
	shard := kv.ShardID(d.Shard)
	node := a.target(d)
	ctx, cancel := context.WithTimeout(ctx, time.Duration(t.WaitUs)*time.Microsecond+a.timeout())
	defer cancel()
	resp, err := r.callTail(ctx, node, &routerpb.ForwardTail{Shard: d.Shard, WaitUs: t.WaitUs, Tail: t.Tail, WaitedUs: t.WaitedUs, Close: t.Close})
	if err != nil {
		return nil, err
	}
	a.answered(shard, node)
	if resp.Status == kvpb.Status_STATUS_VERSION_TOO_OLD {
		return nil, &kv.Error{Code: kv.CodeCursorExpired, Detail: resp.Detail, Shard: shard, Version: kv.Version(resp.Through)}
	}
	return resp, r.readRefusal(shard, node, resp)
}

func (r *Router) callTail(ctx context.Context, node kv.NodeID, msg *routerpb.ForwardTail) (*kvpb.ReadResponse, error) {
	if node == r.self {
		type answer struct {
			resp *kvpb.ReadResponse
			err  error
		}
		answers := make(chan answer, 1)
		r.serveTail(msg, func(resp *kvpb.ReadResponse, err error) { answers <- answer{resp, err} })
		select {
		case a := <-answers:
			return a.resp, a.err
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	req, err := proto.Marshal(msg)
	if err != nil {
		return nil, kv.Errorf(kv.CodeInternal, kv.OutcomeNone, "encode a tail: %w", err)
	}
	data, err := r.peers.Call(ctx, node, methodTail, req)
	if err != nil {
		return nil, err
	}
	resp := &kvpb.ReadResponse{}
	if err := proto.Unmarshal(data, resp); err != nil {
		return nil, kv.Errorf(kv.CodeInternal, kv.OutcomeNone, "decode the answer of node %s to a tail: %w", node, err)
	}
	return resp, nil
}

// ---- The other side ---------------------------------------------------------
//
// From here on nothing may call r.peers (invariant 1).

// tails holds the tails that wait at this node, by shard. A waiting tail is no goroutine. Each shard
// that has any has one.
type tails struct {
	handlerGate // owns the goroutines

	mu     sync.Mutex
	shards map[kv.ShardID]*tailedShard
	count  int
	served map[kv.ShardID]time.Time // when a watch last asked for the shard's changes
}

// WatchedFor is how long a shard counts as watched after a watch has asked this node for its changes.
// A client needs less to notice that its node hangs, and to continue at another one.
const WatchedFor = 40 * time.Second

// Watched reports whether a watch has asked this node for a shard's changes within WatchedFor.
func (r *Router) Watched(shard kv.ShardID) bool {
	t := &r.watches.tails
	t.mu.Lock()
	defer t.mu.Unlock()
	at, ok := t.served[shard]
	return ok && time.Since(at) < WatchedFor
}

// note records that a watch has asked for a shard's changes.
func (t *tails) note(shard kv.ShardID, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.served == nil {
		t.served = map[kv.ShardID]time.Time{}
	}
	if _, known := t.served[shard]; !known {
		maps.DeleteFunc(t.served, func(_ kv.ShardID, at time.Time) bool { return now.Sub(at) >= WatchedFor })
	}
	t.served[shard] = now
}

// tailedShard is a shard with tails that wait.
type tailedShard struct {
	// The following is what the shard had when it was last compared with its tails: the applied
	// index, the version through which all changes are known, and the end of the range.
	index uint64
	seen  uint64
	end   []byte

	checked time.Time // when each tail was last looked at
	waiting tailIndex
}

type waitingTail struct {
	tail  *kvpb.Tail
	until time.Time
	since time.Time // not zero: wait until the key does not exist; see routerpb.ForwardTail
	reply func(*kvpb.ReadResponse, error)
}

// handleTail serves ForwardTail. It does not block.
func (r *Router) handleTail(_ kv.NodeID, req []byte, reply func([]byte, error)) {
	msg := &routerpb.ForwardTail{}
	if err := proto.Unmarshal(req, msg); err != nil || msg.Tail == nil {
		reply(nil, kv.Errorf(kv.CodeInvalid, kv.OutcomeNone, "forwarded tail: %w", err))
		return
	}
	r.serveTail(msg, func(resp *kvpb.ReadResponse, err error) {
		var data []byte
		if err == nil {
			data, err = proto.Marshal(resp)
		}
		reply(data, err)
	})
}

// serveTail answers a tail, now or when there are changes. It does not block, and calls reply once.
func (r *Router) serveTail(msg *routerpb.ForwardTail, reply func(*kvpb.ReadResponse, error)) {
	shard := kv.ShardID(msg.Shard)
	now := time.Now()
	w := waitingTail{tail: msg.Tail, until: now.Add(min(time.Duration(msg.WaitUs)*time.Microsecond, tailWait)), reply: reply}
	if msg.WaitedUs > 0 {
		w.since = now.Add(-time.Duration(msg.WaitedUs) * time.Microsecond)
	} else {
		r.watches.tails.note(shard, now)
	}
	started := r.watches.tails.start(func(ctx context.Context) {
		for {
			resp, err := r.readWaiting(shard, &w)
			if err == nil && resp.Through < msg.Close && complete(resp) && resp.Locked == 0 {
				resp, err = r.readClosed(ctx, shard, w.tail, kv.Version(msg.Close), resp)
			}
			if err != nil || msg.WaitUs == 0 || !w.idle(resp) {
				reply(resp, err)
				return
			}
			if r.keepTail(shard, w, resp) {
				return
			}
		}
	})
	if !started {
		reply(nil, kv.Errorf(kv.CodeOverloaded, kv.OutcomeNone, "too many watches wait for changes at this node, or it is shutting down"))
	}
}

// readClosed reads a tail after the shard was closed through a version. If that is not possible now,
// it returns the answer that there is.
func (r *Router) readClosed(ctx context.Context, shard kv.ShardID, t *kvpb.Tail, through kv.Version, resp *kvpb.ReadResponse) (*kvpb.ReadResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, r.timing.Attempt)
	defer cancel()
	logged, err := r.local.CloseThrough(ctx, shard, through, emptyCommand())
	if err != nil {
		return resp, nil
	}
	if hook := r.hooks.Closed; hook != nil {
		hook(logged)
	}
	resp, err = r.readTail(shard, t)
	if err == nil && complete(resp) && resp.Locked == 0 {
		resp.Through = max(resp.Through, uint64(through))
	}
	return resp, err
}

// complete reports whether an answer has all changes up to those that locks of transactions hold up.
func complete(resp *kvpb.ReadResponse) bool {
	return resp.Status == kvpb.Status_STATUS_OK && resp.Through >= resp.LastVersion
}

// readTail reads from this node's replica if it leads. It needs no read index: what a former leader
// answers may be late, but stays true.
func (r *Router) readTail(shard kv.ShardID, t *kvpb.Tail) (*kvpb.ReadResponse, error) {
	if err := r.leadsHere(shard, kv.OutcomeNone); err != nil {
		return nil, err
	}
	return r.local.Read(shard, &kvpb.ReadRequest{Tail: t})
}

// readWaiting answers a tail that has waited, or is about to.
func (r *Router) readWaiting(shard kv.ShardID, w *waitingTail) (*kvpb.ReadResponse, error) {
	if w.since.IsZero() {
		return r.readTail(shard, w.tail)
	}
	if err := r.leadsHere(shard, kv.OutcomeNone); err != nil {
		return nil, err
	}
	resp, err := r.local.Read(shard, &kvpb.ReadRequest{Gets: [][]byte{w.tail.Start}, ThroughLocks: true})
	if err == nil && len(resp.Gets) == 1 && resp.Gets[0].Found {
		// The waiting node has to ask for a key that becomes overdue: see awaitRemoval.
		ms := resp.Gets[0].Item.GetExpiresMs()
		resp.Gets[0].Item = &kvpb.Item{ExpiresMs: ms}
		if left := time.UnixMilli(ms).Add(kv.ExpiryDelayMax).Sub(r.now()); ms != 0 && left < time.Until(w.until) {
			w.until = time.Now().Add(left)
		}
	}
	return resp, err
}

// idle reports whether a tail may wait after an answer: there was no change, and no other shard has
// a part of the range.
func (w *waitingTail) idle(resp *kvpb.ReadResponse) bool {
	if !w.since.IsZero() {
		return resp.Status == kvpb.Status_STATUS_OK && resp.Gets[0].Found
	}
	return complete(resp) && len(resp.Changes) == 0 && endsWithin(w.tail.End, resp.Descriptor_)
}

// endsWithin reports whether a range that begins in a shard ends there, too.
func endsWithin(end []byte, d *kvpb.ShardDescriptor) bool {
	return len(d.GetEnd()) == 0 || len(end) > 0 && bytes.Compare(end, d.End) <= 0
}

// keepTail has a tail wait that was answered from a view without changes. It reports false if the
// others have already been compared with a newer view.
func (r *Router) keepTail(shard kv.ShardID, w waitingTail, view *kvpb.ReadResponse) bool {
	r.watches.tails.mu.Lock()
	defer r.watches.tails.mu.Unlock()
	s := r.watches.tails.shards[shard]
	switch {
	case s != nil && view.AppliedIndex < s.index:
		return false
	case s == nil:
		s = &tailedShard{index: view.AppliedIndex, seen: view.LastVersion, end: view.Descriptor_.GetEnd(), checked: time.Now()}
		if r.watches.tails.count >= tailsMax || !r.watches.tails.start(func(ctx context.Context) { r.tend(ctx, shard, s) }) {
			w.reply(view, nil) // it will be asked again
			return true
		}
		if r.watches.tails.shards == nil {
			r.watches.tails.shards = map[kv.ShardID]*tailedShard{}
		}
		r.watches.tails.shards[shard] = s
	}
	s.waiting.add(w)
	r.watches.tails.count++
	return true
}

// tend answers the waiting tails of a shard, and returns when none is left.
func (r *Router) tend(ctx context.Context, shard kv.ShardID, s *tailedShard) {
	for {
		wait, cancel := context.WithTimeout(ctx, tailCheck)
		err := r.local.AwaitApplied(wait, shard, s.index+1)
		if wait.Err() != nil {
			err = nil
		}
		cancel()
		if ctx.Err() != nil {
			err = errDraining()
		}
		var view *kvpb.ReadResponse
		if err == nil {
			view, err = r.readNews(shard, s.seen)
		}
		due, left := r.watches.tails.due(shard, s, view, err)
		for _, w := range due {
			if err != nil {
				w.reply(nil, err)
				continue
			}
			w.reply(r.readWaiting(shard, &w))
		}
		if left == 0 {
			return
		}
	}
}

// readNews returns the keys of a shard that have changed above a version. Touches wake no tail: those
// that want them get them when they have waited for long enough.
func (r *Router) readNews(shard kv.ShardID, after uint64) (*kvpb.ReadResponse, error) {
	whole, err := r.local.Read(shard, &kvpb.ReadRequest{})
	if err != nil {
		return nil, err
	}
	return r.readTail(shard, &kvpb.Tail{Start: whole.Descriptor_.GetStart(), After: after, KeysOnly: true, LimitBytes: kv.ScanBytesMax})
}

// due takes out the tails that a view has news for, and those that have waited for long enough. If
// none is left, it removes the shard.
func (t *tails) due(shard kv.ShardID, s *tailedShard, view *kvpb.ReadResponse, err error) (due []waitingTail, left int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	all := err != nil || view.Status != kvpb.Status_STATUS_OK
	if !all {
		for _, c := range view.Changes {
			due = append(due, s.waiting.takeKey(c.Item.Key)...)
			if c.Deleted {
				due = append(due, s.waiting.takeOldest(c.Item.Key, now.Add(tailCheck))...)
			}
		}
	}
	if all || now.Sub(s.checked) >= tailCheck || !bytes.Equal(view.Descriptor_.GetEnd(), s.end) {
		s.checked = now
		due = append(due, s.waiting.take(func(w *waitingTail) bool {
			return all || !now.Before(w.until) || !endsWithin(w.tail.End, view.Descriptor_)
		})...)
	}
	t.count -= len(due)
	if s.waiting.count == 0 {
		delete(t.shards, shard)
		return due, 0
	}
	s.seen, s.end = min(view.Through, view.LastVersion), view.Descriptor_.GetEnd() // after a merge, less may be known than before
	if view.Through >= view.LastVersion {
		s.index = view.AppliedIndex // otherwise there are more changes to look at
	}
	return due, s.waiting.count
}
