package sim

import (
	"context"
	"sync"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// requestsKept bounds the requests that are repeated later.
const requestsKept = 256

// requests remembers transactions that were acknowledged under an id chosen by the client. Sent
// again within the window, each must get the same answer from the memory of its shard, wherever
// its keys have moved meanwhile (C9).
type requests struct {
	mu   sync.Mutex
	list []sentRequest
	next int // is replaced next when the list is full
}

type sentRequest struct {
	id      *kvpb.RequestID
	txn     *kvpb.Txn
	version uint64 // that it was acknowledged with
	at      time.Time
}

func (s *requests) add(r sentRequest) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.list) < requestsKept {
		s.list = append(s.list, r)
		return
	}
	s.list[s.next] = r
	s.next = (s.next + 1) % requestsKept
}

func (s *requests) all() []sentRequest {
	s.mu.Lock()
	defer s.mu.Unlock()
	return append([]sentRequest(nil), s.list...)
}

// issue dates an id by the machine's clock, like a node that receives an Idempotency-Key.
func (n *Node) issue(id *kvpb.RequestID) *kvpb.RequestID {
	now := time.Now().Add(time.Duration(n.skew.Load()))
	return &kvpb.RequestID{Hi: id.Hi, Lo: id.Lo, IssuedMs: now.UnixMilli(), Fingerprint: id.Fingerprint}
}

// repeatedFor is how long after its answer a request is repeated. Shards promise to remember it for
// kv.RequestIDWindow, and the repetition may take a while.
const repeatedFor = kv.RequestIDWindow - time.Minute

// again repeats an acknowledged request at a machine. It reports whether it was answered. A
// refusal because a split has separated the request's keys is not an answer.
func (c *Cluster) again(n *Node, r sentRequest, within time.Duration) bool {
	running, epoch := n.current()
	if running == nil || time.Since(r.at) > repeatedFor {
		return false
	}
	ctx, cancel := context.WithTimeout(context.Background(), within)
	defer cancel()
	written, err := running.Router().Txn(ctx, r.txn, n.issue(r.id))
	if n.crashedSince(epoch) {
		return false
	}
	age := time.Since(r.at)
	switch {
	case err != nil:
		return false
	case !written.Replayed || written.Result.GetVersion() != r.version:
		c.watch.violation("C9: request %x%x of %s ago was acknowledged at version %d, and done again at %d by shard %s (replayed: %t)",
			r.id.Hi, r.id.Lo, age, r.version, written.Result.GetVersion(), written.Served.Shard, written.Replayed)
	}
	c.watch.count(func(k *Counts) { k.Resent++ })
	return true
}

// askAllAgain repeats all remembered requests at the end of a run.
func (c *Cluster) askAllAgain() {
	members := c.members()
	for i, r := range c.sent.all() {
		c.again(members[i%len(members)], r, 10*time.Second)
	}
}
