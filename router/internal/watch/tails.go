package watch

import (
	"bytes"
	"context"
	"maps"
	"sync"
	"time"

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
	// TailsMax bounds the tails that wait at one node.
	TailsMax = 1 << 15
)

// ServedFor is how long a shard counts as watched after a watch has asked for its changes.
const ServedFor = 40 * time.Second

// Replicas gives access to this node's replicas. It has no way to call another node.
type Replicas interface {
	// Read, AwaitApplied: see router.Local.
	Read(shard kv.ShardID, req *kvpb.ReadRequest) (*kvpb.ReadResponse, error)
	AwaitApplied(ctx context.Context, shard kv.ShardID, index uint64) error
	// CheckLeader returns an error with a hint unless this node leads the shard.
	CheckLeader(shard kv.ShardID) error
	// Close makes sure that the shard writes nothing more at or below a version.
	Close(ctx context.Context, shard kv.ShardID, through kv.Version) error
}

// Tails serves the tails of all nodes' feeds from the shards that this node leads. A waiting tail has no
// goroutine; each shard with waiting tails has one.
type Tails struct {
	local Replicas
	now   func() time.Time
	start Starter

	mu     sync.Mutex
	shards map[kv.ShardID]*tailedShard
	count  int
	served map[kv.ShardID]time.Time // when a watch last asked for the shard's changes
}

// NewTails returns a Tails. now is the wall clock.
func NewTails(local Replicas, now func() time.Time, start Starter) *Tails {
	return &Tails{local: local, now: now, start: start, shards: map[kv.ShardID]*tailedShard{}, served: map[kv.ShardID]time.Time{}}
}

// Watched reports whether a watch has asked for a shard's changes within ServedFor.
func (t *Tails) Watched(shard kv.ShardID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	at, ok := t.served[shard]
	return ok && time.Since(at) < ServedFor
}

// note records that a watch has asked for a shard's changes.
func (t *Tails) note(shard kv.ShardID, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if _, known := t.served[shard]; !known {
		maps.DeleteFunc(t.served, func(_ kv.ShardID, at time.Time) bool { return now.Sub(at) >= ServedFor })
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

// Serve answers a tail, now or when there are changes. It does not block, and calls reply once.
func (t *Tails) Serve(msg *routerpb.ForwardTail, reply func(*kvpb.ReadResponse, error)) {
	shard := kv.ShardID(msg.Shard)
	now := time.Now()
	w := waitingTail{tail: msg.Tail, until: now.Add(min(time.Duration(msg.WaitUs)*time.Microsecond, tailWait)), reply: reply}
	if msg.WaitedUs > 0 {
		w.since = now.Add(-time.Duration(msg.WaitedUs) * time.Microsecond)
	} else {
		t.note(shard, now)
	}
	started := t.start(func(ctx context.Context) {
		for {
			resp, err := t.readWaiting(shard, &w)
			if err == nil && resp.Through < msg.Close && complete(resp) && resp.Locked == 0 {
				resp, err = t.readClosed(ctx, shard, w.tail, kv.Version(msg.Close), resp)
			}
			if err != nil || msg.WaitUs == 0 || !w.idle(resp) {
				reply(resp, err)
				return
			}
			if t.park(shard, w, resp) {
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
func (t *Tails) readClosed(ctx context.Context, shard kv.ShardID, tail *kvpb.Tail, through kv.Version, resp *kvpb.ReadResponse) (*kvpb.ReadResponse, error) {
	if t.local.Close(ctx, shard, through) != nil {
		return resp, nil
	}
	resp, err := t.readTail(shard, tail)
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
func (t *Tails) readTail(shard kv.ShardID, tail *kvpb.Tail) (*kvpb.ReadResponse, error) {
	if err := t.local.CheckLeader(shard); err != nil {
		return nil, err
	}
	return t.local.Read(shard, &kvpb.ReadRequest{Tail: tail})
}

// readWaiting answers a tail that has waited, or is about to.
func (t *Tails) readWaiting(shard kv.ShardID, w *waitingTail) (*kvpb.ReadResponse, error) {
	if w.since.IsZero() {
		return t.readTail(shard, w.tail)
	}
	if err := t.local.CheckLeader(shard); err != nil {
		return nil, err
	}
	resp, err := t.local.Read(shard, &kvpb.ReadRequest{Gets: [][]byte{w.tail.Start}, ThroughLocks: true})
	if err == nil && len(resp.Gets) == 1 && resp.Gets[0].Found {
		// The waiting node has to ask for a key that becomes overdue: see Router.awaitRemoval.
		ms := resp.Gets[0].Item.GetExpiresMs()
		resp.Gets[0].Item = &kvpb.Item{ExpiresMs: ms}
		if left := time.UnixMilli(ms).Add(kv.ExpiryDelayMax).Sub(t.now()); ms != 0 && left < time.Until(w.until) {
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

// park has a tail wait that was answered from a view without changes. It reports false if the
// others have already been compared with a newer view.
func (t *Tails) park(shard kv.ShardID, w waitingTail, view *kvpb.ReadResponse) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.shards[shard]
	switch {
	case s != nil && view.AppliedIndex < s.index:
		return false
	case s == nil:
		s = &tailedShard{index: view.AppliedIndex, seen: view.LastVersion, end: view.Descriptor_.GetEnd(), checked: time.Now()}
		if t.count >= TailsMax || !t.start(func(ctx context.Context) { t.serveWaiting(ctx, shard, s) }) {
			w.reply(view, nil) // it will be asked again
			return true
		}
		t.shards[shard] = s
	}
	s.waiting.add(w)
	t.count++
	return true
}

// serveWaiting answers the waiting tails of a shard, and returns when none is left.
func (t *Tails) serveWaiting(ctx context.Context, shard kv.ShardID, s *tailedShard) {
	for {
		wait, cancel := context.WithTimeout(ctx, tailCheck)
		err := t.local.AwaitApplied(wait, shard, s.index+1)
		if wait.Err() != nil {
			err = nil
		}
		cancel()
		if ctx.Err() != nil {
			err = errDraining()
		}
		var view *kvpb.ReadResponse
		if err == nil {
			view, err = t.readChangedKeys(shard, s.seen)
		}
		due, left := t.due(shard, s, view, err)
		for _, w := range due {
			if err != nil {
				w.reply(nil, err)
				continue
			}
			w.reply(t.readWaiting(shard, &w))
		}
		if left == 0 {
			return
		}
	}
}

// readChangedKeys returns the keys of a shard that have changed above a version. Touches wake no tail: those
// that want them get them when they have waited for long enough.
func (t *Tails) readChangedKeys(shard kv.ShardID, after uint64) (*kvpb.ReadResponse, error) {
	whole, err := t.local.Read(shard, &kvpb.ReadRequest{})
	if err != nil {
		return nil, err
	}
	return t.readTail(shard, &kvpb.Tail{Start: whole.Descriptor_.GetStart(), After: after, KeysOnly: true, LimitBytes: kv.ScanBytesMax})
}

// due removes the tails that have changes in a view, and those that have waited for long enough. If
// none is left, it removes the shard.
func (t *Tails) due(shard kv.ShardID, s *tailedShard, view *kvpb.ReadResponse, err error) (due []waitingTail, left int) {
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
