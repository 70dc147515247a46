package shards

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/internal/load"
	"github.com/quorate-db/quorate/internal/task"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/placement/meta"
	"github.com/quorate-db/quorate/raftnode"
	"github.com/quorate-db/quorate/store"
)

const (
	// shapeRetryMin and shapeRetryMax bound the pause before a failed event is retried. It
	// doubles.
	shapeRetryMin = 100 * time.Millisecond
	shapeRetryMax = 5 * time.Second
	// standLimit bounds the attempts to get a new shard a leader. Afterwards the election
	// timeouts do it.
	standLimit = 30 * time.Second
	// destroyLimit bounds one attempt to destroy a replica.
	destroyLimit = 10 * time.Second
	// missedEvery is how often a node looks for replicas that it should have received by a
	// split. While the parent's replica is still here, it waits for missedAfter: the parent may
	// only lag a little, and applying the split creates the child's replica with its state.
	missedEvery = 5 * time.Second
	missedAfter = 20 * time.Second
)

// shapes completes changes of shards' ranges on this node: it flushes the change to disk, then
// creates the child's replica, or destroys the replica of the absorbed shard. State machines
// report changes from within Apply, so shapes queues them and works on its own goroutine. After
// a crash, interrupted.go finds the unfinished ones.
type shapes struct {
	host   *raftnode.Host
	db     *store.DB
	shards *meta.Map
	loads  *load.Meter
	self   kv.NodeID
	log    *slog.Logger
	state  func() *meta.State
	known  func(kv.ServerID) bool

	ctx    context.Context
	cancel context.CancelFunc
	wg     sync.WaitGroup
	wake   chan struct{}

	mu      sync.Mutex
	pending []store.ShapeEvent // oldest first; one for each kind and pair of shards

	missed map[kv.ServerID]time.Time // since when; of run
}

func newShapes(self kv.NodeID, shards *meta.Map, loads *load.Meter, log *slog.Logger) *shapes {
	s := &shapes{
		self: self, shards: shards, loads: loads, log: log,
		wake: make(chan struct{}, 1), missed: map[kv.ServerID]time.Time{},
	}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	return s
}

// start begins to process events, including those that were queued before. state returns the
// meta shard's state on this node; known reports whether a replica is or was here.
func (s *shapes) start(host *raftnode.Host, db *store.DB, state func() *meta.State, known func(kv.ServerID) bool) {
	s.host, s.db, s.state, s.known = host, db, state, known
	s.wg.Go(s.run)
}

// close stops the work and waits for it. Later events are dropped.
func (s *shapes) close() {
	s.cancel()
	s.wg.Wait()
}

// note queues an event without blocking. Replays repeat events; only one of each is kept, so
// there are never more than a few for each shard.
func (s *shapes) note(e store.ShapeEvent) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, p := range s.pending {
		if p.Kind == e.Kind && p.Shard == e.Shard && p.Other == e.Other {
			e.Adopted = e.Adopted || p.Adopted
			s.pending[i] = e
			return
		}
	}
	s.pending = append(s.pending, e)
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

func (s *shapes) take() []store.ShapeEvent {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := s.pending
	s.pending = nil
	return all
}

// run works until close. It handles events in order, and retries failed ones after a pause,
// together with those that arrived meanwhile.
func (s *shapes) run() {
	backoff := task.Backoff{First: shapeRetryMin, Max: shapeRetryMax}
	look := time.NewTicker(missedEvery)
	defer look.Stop()
	for {
		select {
		case <-s.wake:
		case now := <-look.C:
			s.createMissed(now)
			continue
		case <-s.ctx.Done():
			return
		}
		failed := s.carryOut(s.take())
		for _, e := range failed {
			s.note(e)
		}
		if len(failed) == 0 {
			backoff.Reset()
			continue
		}
		if !task.Pause(s.ctx, backoff.Next()) {
			return
		}
	}
}

// carryOut handles events after one common flush: if many shards split at the same time,
// separate flushes would delay the children's writes. It returns the events that failed.
func (s *shapes) carryOut(events []store.ShapeEvent) (failed []store.ShapeEvent) {
	flush := false
	for _, e := range events {
		s.learn(e)
		switch e.Kind {
		case store.ShapePrepared: // flush early, so that little is left to flush when the split itself blocks the child
			flush = true
		case store.ShapeSplit:
			flush = flush || e.Adopted
		case store.ShapeFrozen: // its own flush may have failed, and the merge waits for it
			flush = flush || s.db.FreezePending(e.Shard)
		case store.ShapeAbsorbed:
			flush = true
			if r, ok := s.host.Replica(e.Other); ok {
				r.GiveUp() // waiting requests then ask the neighbour
			}
		}
	}
	var flushed error
	if flush {
		flushed = s.db.Flush()
	}
	for _, e := range events {
		err := flushed
		if err == nil {
			err = s.follow(e)
		}
		if err != nil && s.ctx.Err() == nil {
			s.log.Warn("cannot complete a change of a shard's range; retrying", "shard", e.Shard, "other", e.Other, "err", err)
			failed = append(failed, e)
		}
	}
	return failed
}

// follow handles an event that is on disk.
func (s *shapes) follow(e store.ShapeEvent) error {
	switch e.Kind {
	case store.ShapeSplit:
		if !e.Adopted {
			return nil // it exists already, or did
		}
		return s.split(e)
	case store.ShapeAbsorbed:
		return s.absorbed(e.Other)
	default: // no further steps
		return nil
	}
}

// learn updates the routing before the control plane learns about the change.
func (s *shapes) learn(e store.ShapeEvent) {
	for _, d := range []*kvpb.ShardDescriptor{e.Parent, e.Child} {
		if d != nil {
			s.shards.Learn(d)
		}
	}
}

// split creates the replica of a child whose state is on disk after a split. If the parent
// leads here, the child's replica stands for election.
func (s *shapes) split(e store.ShapeEvent) error {
	if _, err := s.db.ReplicaDescriptor(e.Other); errors.Is(err, store.ErrNoReplica) {
		return nil // it was absorbed again, or dropped
	}
	if err := s.adopt(e.Other, e.Child); err != nil {
		return err
	}
	parent, ok := s.host.Replica(e.Shard)
	child, there := s.host.Replica(e.Other)
	if !ok || !there || parent.Status().Role != kv.RoleLeader {
		return nil
	}
	s.wg.Go(func() {
		ctx, cancel := context.WithTimeout(s.ctx, standLimit)
		defer cancel()
		if err := child.StandUntilLed(ctx); err != nil && s.ctx.Err() == nil {
			s.log.Info("a new shard has no leader yet", "shard", e.Other, "err", err)
		}
	})
	return nil
}

// adopt creates the replica of a shard whose state is on disk, as the split left it. It leaves
// an existing replica alone.
func (s *shapes) adopt(shard kv.ShardID, d *kvpb.ShardDescriptor) error {
	incarnation := uint64(0)
	for _, r := range d.GetReplicas() {
		if kv.NodeID(r.Node) == s.self {
			incarnation = r.Incarnation
		}
	}
	if incarnation == 0 {
		return fmt.Errorf("this node has the state of shard %s but is not a member of it", shard)
	}
	payload, err := proto.Marshal(d)
	if err != nil {
		return err
	}
	err = s.host.Create(s.ctx, raftnode.Record{
		ID:   kv.ServerID{Node: s.self, Shard: shard, Incarnation: incarnation},
		Kind: raftnode.Durable, Payload: payload,
	})
	if kv.CodeOf(err) == kv.CodeConflict {
		return nil // this one or a later one is there
	}
	return err
}

// absorbed destroys the replica of a shard that its left neighbour has absorbed. That change is
// on disk.
func (s *shapes) absorbed(right kv.ShardID) error {
	if r, ok := s.host.Replica(right); ok {
		ctx, cancel := context.WithTimeout(s.ctx, destroyLimit)
		defer cancel()
		if err := s.host.Destroy(ctx, r.ID()); err != nil {
			return err
		}
	}
	s.loads.Forget(right)
	return s.db.ForgetAbsorbed(right)
}

// createMissed creates replicas of children whose splits this node has not seen, because its
// replica of the parent came by a later snapshot. Like replicas created by a move, they have no
// state and no configuration, and wait for the child's leader. This is safe: a server in the
// child's configuration that has neither a record nor a tombstone here has never voted.
func (s *shapes) createMissed(now time.Time) {
	missing := map[kv.ServerID]time.Time{}
	for _, d := range s.missingReplicas() {
		id := kv.ServerID{Node: s.self, Shard: kv.ShardID(d.Shard), Incarnation: meta.ReplicaOf(d, uint64(s.self)).GetIncarnation()}
		since, before := s.missed[id]
		if !before {
			since = now
		}
		missing[id] = since
		if now.Sub(since) < missedAfter && s.holdsPartOf(d) {
			continue
		}
		s.log.Info("creating a replica of a shard whose split this node has not seen", "replica", id)
		// If the split is applied later after all, it finds the state on disk.
		if err := errors.Join(s.adopt(id.Shard, d), s.db.Flush()); err != nil {
			s.log.Warn("cannot create a replica", "replica", id, "err", err)
		}
	}
	s.missed = missing
}

// missingReplicas returns the shards that count this node as a member although it has no replica of them.
// Some are known only to their parent: the first leader was lost before it could report.
func (s *shapes) missingReplicas() []*kvpb.ShardDescriptor {
	var out []*kvpb.ShardDescriptor
	state := s.state()
	for _, h := range state.Shards() {
		if s.lacks(h.Current, h.Initial) {
			out = append(out, h.Current)
		}
	}
	for _, r := range s.host.Replicas() {
		m, ok := r.Machine().(Machine)
		if !ok {
			continue
		}
		child := m.sibling()
		id := kv.ShardID(child.GetShard())
		if state.Shard(id) == nil && state.Retired(id) == nil && s.lacks(child, nil) {
			out = append(out, child)
		}
	}
	return out
}

// holdsPartOf reports whether a replica here covers a part of d's range, as that of the
// parent does until it applies the split.
func (s *shapes) holdsPartOf(d *kvpb.ShardDescriptor) bool {
	for _, r := range s.host.Replicas() {
		m, ok := r.Machine().(Machine)
		if !ok {
			continue
		}
		here := m.Descriptor()
		if kv.ShardSpan(here).Overlaps(kv.ShardSpan(d)) {
			return true
		}
	}
	return false
}

// lacks reports whether a shard counts this node as a member and has no replica here. The control
// plane creates a shard's initial replicas, with their members.
func (s *shapes) lacks(current, initial *kvpb.ShardDescriptor) bool {
	r := meta.ReplicaOf(current, uint64(s.self))
	if r == nil || kv.ShardID(current.Shard) == kv.MetaShard || meta.ReplicaOf(initial, uint64(s.self)).GetIncarnation() == r.Incarnation {
		return false
	}
	if s.known(kv.ServerID{Node: s.self, Shard: kv.ShardID(current.Shard), Incarnation: r.Incarnation}) {
		return false
	}
	_, err := s.db.ReplicaDescriptor(kv.ShardID(current.Shard))
	return errors.Is(err, store.ErrNoReplica)
}
