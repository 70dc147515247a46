package raftnode

import (
	"cmp"
	"container/list"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate-db/quorate/kv"
)

// electionsMax bounds the elections that a node runs at once (R20). Each costs a few syncs on every voter,
// which concurrent elections share.
const electionsMax = 64

// elections gives the candidates of a node their turns. Without a bound, thousands of elections would slow
// each other down until all time out, and then begin again.
type elections struct {
	timeout time.Duration // ends a turn whose election has not succeeded

	mu      sync.Mutex
	running int
	urgent  list.List // of *turn, oldest first: shards with waiting requests, and transfers of leadership
	others  list.List
}

// turn is a replica's place in the queue, and then its running election. elections.mu guards it.
type turn struct {
	owner *atomic.Pointer[turn]
	begun chan struct{} // closed when it leaves the queue
	queue *list.List    // nil once it has
	place *list.Element
	timer *time.Timer // nil unless it runs
}

// join returns a channel that is closed when the election may begin, or after leave. A replica keeps its
// turn in owner. The meta shard does not wait.
func (e *elections) join(owner *atomic.Pointer[turn], shard kv.ShardID) <-chan struct{} {
	e.mu.Lock()
	defer e.mu.Unlock()
	t := owner.Load()
	if t != nil {
		return t.begun
	}
	t = &turn{owner: owner, begun: make(chan struct{}), queue: &e.others}
	t.place = t.queue.PushBack(t)
	owner.Store(t)
	if shard == kv.MetaShard || e.running < electionsMax {
		e.beginLocked(t)
	}
	return t.begun
}

// hurry moves a waiting turn ahead of those of shards without requests.
func (e *elections) hurry(owner *atomic.Pointer[turn]) {
	if owner.Load() == nil {
		return
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if t := owner.Load(); t != nil && t.queue == &e.others {
		e.others.Remove(t.place)
		t.queue, t.place = &e.urgent, e.urgent.PushBack(t)
	}
}

// leave ends a replica's turn, if it has one.
func (e *elections) leave(owner *atomic.Pointer[turn]) { e.end(owner.Load()) }

func (e *elections) end(t *turn) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if t == nil || !t.owner.CompareAndSwap(t, nil) {
		return
	}
	if t.queue != nil {
		t.dequeue()
		return
	}
	t.timer.Stop()
	e.running--
	if next := cmp.Or(e.urgent.Front(), e.others.Front()); next != nil && e.running < electionsMax {
		e.beginLocked(next.Value.(*turn))
	}
}

func (e *elections) beginLocked(t *turn) {
	e.running++
	t.dequeue()
	t.timer = time.AfterFunc(e.timeout, func() { e.end(t) })
}

func (t *turn) dequeue() {
	t.queue.Remove(t.place)
	t.queue = nil
	close(t.begun)
}

// yieldTime returns how long a new replica leaves the first election to the first of its initial members,
// which is the preferred leader. Otherwise the node that creates thousands of replicas fastest would lead
// all shards. The nodes drift apart as they go, so the time grows with the replicas.
func (h *Host) yieldTime(record Record) time.Duration {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(record.Members) == 0 || record.Members[0].ID == record.ID || len(h.replicas.byShard) < electionsMax {
		return 0
	}
	return h.opts.Timing.Election * time.Duration(min(2+len(h.replicas.byShard)/electionsMax, 30))
}
