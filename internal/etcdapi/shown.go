package etcdapi

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/quorate-db/quorate/internal/task"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// catchUpDelay is how long after a response this node's replica is made to reach what that has shown.
const catchUpDelay = 20 * time.Millisecond

// catchUpRest is added on a node without a replica, where catching up takes two requests to other nodes.
const catchUpRest = time.Second

// newestServed is the newest state that the port has shown to a client. This node's replica may not have it yet,
// because writes and events come from the leader.
type newestServed struct {
	revision, compacted atomic.Int64
	rose                chan struct{}
}

// raise raises one of the numbers.
func (s *newestServed) raise(number *atomic.Int64, to int64) {
	for was := number.Load(); was < to; was = number.Load() {
		if number.CompareAndSwap(was, to) {
			signal(s.rose)
		}
	}
}

// signal wakes the receiver of a channel with room for one signal.
func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// readNotBehind reads as opts asks, but linearizably if a stale read is behind what was shown (invariant 4).
func (s *newestServed) readNotBehind(opts kv.ReadOptions, read func(kv.ReadOptions) (kv.Served, error)) (kv.Served, error) {
	revision, compacted := s.revision.Load(), s.compacted.Load()
	behind := func(k *kvpb.KeyspaceStatus) bool {
		return k.GetRevision() < revision || k.GetCompactedRevision() < compacted
	}
	served, err := read(opts)
	if err != nil || opts.Consistency != kv.Stale || opts.At != 0 || !behind(served.Keyspace) {
		return served, err
	}
	opts.Consistency = kv.Linearizable
	if served, err = read(opts); err == nil && behind(served.Keyspace) { // it is another keyspace of that name
		s.revision.CompareAndSwap(revision, served.Keyspace.GetRevision())
		s.compacted.CompareAndSwap(compacted, served.Keyspace.GetCompactedRevision())
	}
	return served, err
}

// catchUp has this node's replica reach what was shown, until Shutdown. Otherwise it would learn of the last
// commit only with the next heartbeat, and could not serve stale reads if the majority were lost before.
func (s *Server) catchUp() {
	for task.Pause(s.life, catchUpDelay) {
		select {
		case <-s.shown.rose:
		case <-s.life.Done():
			return
		}
		if info, ok := s.opts.Find(s.opts.Keyspace); ok {
			ctx, cancel := context.WithTimeout(s.life, leaderPatience)
			// After an error, the next stale read does the same.
			_, _ = s.shown.readNotBehind(kv.ReadOptions{Consistency: kv.Stale}, func(o kv.ReadOptions) (kv.Served, error) { return s.readStatus(ctx, info.Prefix, o) })
			cancel()
			if s.opts.Leader(info.Shard) == 0 {
				task.Pause(s.life, catchUpRest)
			}
		}
	}
}
