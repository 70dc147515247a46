package raftlog

import (
	"context"

	"github.com/quorate-db/quorate/kv"
)

// reclaimBytesMin is the least amount of deleted entries that is worth rewriting the others for.
const reclaimBytesMin = 1 << 20

// Reclaim frees the disk space of deleted entries, if they take more than the others. liveBytes is
// the caller's figure of those. Reclaim copies them, and needs that much free space. It also replaces
// the segments and tables in which a read has met damage.
//
// Pebble would not do this in time: it leaves a table in level 0 until there are many, however
// much of it is deleted.
func (s *Shared) Reclaim(ctx context.Context, liveBytes int64) error {
	if err := s.enter(); err != nil {
		return err
	}
	defer s.exit()
	if s.breaker.err() != nil {
		return nil
	}
	if l := s.segments.Load(); l != nil {
		inSegments, err := s.renew(ctx, l)
		if err != nil {
			return kv.Errorf(codeOf(err), kv.OutcomeNone, "raft log: checkpoint: %w", err)
		}
		liveBytes = max(liveBytes-inSegments, 0)
	}
	if s.brake.WorkFails() { // Pebble retries, and another flush would only queue up
		return nil
	}
	if s.db.Metrics().Total().TablesSize < 2*liveBytes+reclaimBytesMin {
		return nil
	}
	if err := s.db.Compact(ctx, []byte{tagLog}, []byte{tagLog + 1}, false); err != nil {
		return kv.Errorf(codeOf(err), kv.OutcomeNone, "raft log: compact: %w", err)
	}
	return nil
}

// Bytes estimates the size of the entries that are in tables or segments. Right after the store was
// opened, those are all of them. Tables that cannot be read count as empty.
func (s *Store) Bytes() int64 {
	run, _ := s.ledger.view()
	if run.empty() || s.shared.enter() != nil {
		return 0
	}
	defer s.shared.exit()
	n, _ := s.shared.db.EstimateDiskUsage(s.replica.logKey(run.first), s.replica.logKey(run.last)) // reading the entries reports an error
	if l := s.shared.segments.Load(); l != nil {
		return int64(n) + l.entryBytes(s.replica)
	}
	return int64(n)
}
