package admission

import (
	"iter"
	"time"
)

const (
	// batchMax bounds the requests that follow another one, and the turns that an address may take in advance.
	batchMax = 32
	// batchSearchMax bounds the requests among which they are sought.
	batchSearchMax = 512
)

// sameShardBatch returns w, and the newest small requests of its token and keyspace for the same shard. Together
// they share a log entry or a read index, whose fixed cost exceeds that of a request. Their flows sit out
// as many turns later. Only senders that shed load take part: the queue must choose among their requests anyway.
//
// The caller may remove each request that it gets.
func (w *waiter) sameShardBatch(now time.Time) iter.Seq[*waiter] {
	return func(yield func(*waiter) bool) {
		shard, among := w.shard, &w.flow.parent.arrivals
		joins := func(w *waiter) bool {
			return w.shard == shard && w.cost == 1 && w.flow.sheds && w.flow.debt < batchMax
		}
		if leads := shard != 0 && joins(w); !yield(w) || !leads {
			return
		}
		for e, seen, size := among.Back(), 0, 0; e != nil && seen < batchSearchMax && size < batchMax && !stale(e, now); seen++ {
			other := e.Value.(*waiter)
			if e = e.Prev(); !joins(other) {
				continue
			}
			for f := other.flow; f.parent != nil; f = f.parent {
				f.debt++
				f.parent.quietTurns++
			}
			if size++; !yield(other) {
				return
			}
		}
	}
}
