package raftnode

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/quorate-db/quorate/raftnode/internal/adapter"
)

// LogBudget bounds the logs of all data replicas of a node together, in bytes.
type LogBudget struct {
	// Usual is the size at which the logs are truncated.
	Usual int64
	// Most is the size up to which entries are kept for members that are catching up. Beyond it,
	// those of the shards with the largest logs need a snapshot.
	Most int64
}

// DefaultLogBudget is for disks with plenty of room.
var DefaultLogBudget = LogBudget{Usual: 64 << 20, Most: 1 << 30}

const (
	// A truncation leaves 1/keptShare of the usual budget, for followers that a new leader finds a
	// little behind.
	keptShare = 8
	// Every trimEvery, logs that have more than 1/trimShare of the usual budget are truncated
	// too, so that a node without writes returns the space.
	trimEvery = 30 * time.Second
	trimShare = 4
	// trailingEntries is how many entries a truncation leaves at most, unless a member of a data shard needs
	// more.
	trailingEntries = 8192
	// snapshotsAtOnce bounds the replicas that take a snapshot together. They share a flush of the
	// database and a sync of the log.
	snapshotsAtOnce = 64
	// reclaimTimeout ends the wait for a disk that is too full to rewrite the logs.
	reclaimTimeout = 30 * time.Second
)

// logBudget tracks the size of a node's logs.
type logBudget struct {
	limits func() LogBudget
	bytes  atomic.Int64  // of all logs
	next   atomic.Int64  // the size at which they are truncated next
	passed chan struct{} // holds a value when bytes has passed next

	transfers atomic.Int64 // snapshots that are being sent
}

func newLogBudget(limits func() LogBudget) *logBudget {
	b := &logBudget{limits: limits, passed: make(chan struct{}, 1)}
	b.next.Store(limits().Usual)
	return b
}

func (b *logBudget) add(bytes int64) {
	if now, next := b.bytes.Add(bytes), b.next.Load(); now >= next && now-bytes < next {
		select {
		case b.passed <- struct{}{}:
		default:
		}
	}
}

// exhausted reports whether the logs are too large to keep entries for followers.
func (b *logBudget) exhausted() bool { return b.bytes.Load() > b.limits().Most }

// transferRoom returns how large the log of a shard may become while a follower is being rebuilt.
func (b *logBudget) transferRoom() int64 { return b.limits().Most / max(b.transfers.Load(), 1) }

// LogBytes returns the size of the entries in the logs of all data replicas.
func (h *Host) LogBytes() int64 { return h.logs.bytes.Load() }

// keepLogs truncates the logs until the host closes.
func (h *Host) keepLogs() {
	tick := time.NewTicker(tickInterval)
	defer tick.Stop()
	trimmed := time.Now()
	for {
		select {
		case <-tick.C:
		case <-h.logs.passed:
		case <-h.ctx.Done():
			return
		}
		limits, size := h.logs.limits(), h.LogBytes()
		trim := time.Since(trimmed) >= trimEvery
		if trim {
			trimmed = time.Now()
		}
		over := size >= min(h.logs.next.Load(), max(limits.Most, limits.Usual)) || trim && size > limits.Usual/trimShare
		took := h.takeSnapshots(limits, over)
		if logs, ok := h.opts.Logs.(reclaimer); ok && (took || trim) {
			ctx, cancel := context.WithTimeout(h.ctx, reclaimTimeout)
			if err := logs.Reclaim(ctx, h.LogBytes()); err != nil && h.ctx.Err() == nil {
				h.log.Warn("could not free the space of truncated Raft logs; trying again later", "err", err)
			}
			cancel()
		}
	}
}

// reclaimer is a Logs whose deleted entries take space until it is asked to free it.
type reclaimer interface {
	Reclaim(ctx context.Context, liveBytes int64) error
}

// takeSnapshots takes a snapshot of the replicas that have applied many entries, and if the logs are
// over their budget, of those that have more than their share. It reports whether there were any.
func (h *Host) takeSnapshots(limits LogBudget, over bool) (took bool) {
	replicas := h.Replicas()
	sizes := make([]int64, len(replicas))
	for i, r := range replicas {
		sizes[i] = r.store.size.total()
		r.snaps.tendKept()
	}
	share := fairShare(sizes, limits.Usual/keptShare)
	regardless := overflowing(replicas, sizes, h.LogBytes(), limits.Most)
	var group errgroup.Group
	group.SetLimit(snapshotsAtOnce)
	var left atomic.Int64 // of the entries that were there at the start
	left.Store(h.LogBytes())
	for i, r := range replicas {
		due := r.sinceSnapshot.Load() >= h.opts.Timing.SnapshotEntries || over && r.record.Kind == Durable && sizes[i] > share ||
			r.saves.abandoned(time.Now())
		if now := time.Now(); !due || r.failure() != nil || !r.saves.due(now) {
			continue
		}
		took = true
		group.Go(func() error {
			freed, err := r.snapshot(h.ctx, share, regardless[r])
			if r.record.Kind == Durable {
				left.Add(-freed)
			}
			if err != nil && h.ctx.Err() == nil && r.saves.problem() == nil {
				r.log.Warn("could not take a snapshot", "err", err)
			}
			return nil
		})
	}
	_ = group.Wait() // no errors
	// What could not be removed now does not cause the next truncation.
	if next := max(limits.Usual, left.Load()+limits.Usual/2); over || next < h.logs.next.Load() {
		h.logs.next.Store(next)
	}
	return took
}

// overflowing returns the replicas whose logs are truncated without regard to their members, so that
// all logs fit into three quarters of the limit again. The largest come first, and those with a transfer
// last: the fewer shards need a snapshot, the better.
func overflowing(replicas []*Replica, sizes []int64, total, limit int64) map[*Replica]bool {
	if total <= limit {
		return nil
	}
	order := make([]int, len(replicas))
	for i := range order {
		order[i] = i
	}
	slices.SortStableFunc(order, func(a, b int) int { return cmp.Compare(sizes[b], sizes[a]) })
	chosen := map[*Replica]bool{}
	for _, transfers := range []bool{false, true} {
		if transfers && total <= limit {
			break
		}
		for _, i := range order {
			if r := replicas[i]; total > limit/4*3 && r.record.Kind == Durable && transfers == (r.snaps.needed() != noEntry) {
				chosen[r], total = true, total-sizes[i]
			}
		}
	}
	return chosen
}

// fairShare returns the largest size to which all of sizes can be capped so that their sum is at
// most total.
func fairShare(sizes []int64, total int64) int64 {
	share := total
	for i, size := range slices.Sorted(slices.Values(sizes)) {
		if share = total / int64(len(sizes)-i); size > share {
			return share
		}
		total -= size
	}
	return share
}

// truncate removes the start of the log, as far as the state is on disk (R10), and returns its
// size. It leaves keep bytes, and unless it is regardless, what other members and transfers still need.
// The entry of the flushed state always stays (hashicorp/raft #86).
func (s *logStore) truncate(inst *adapter.Instance, keep int64, regardless bool) (int64, error) {
	r := s.r
	needed, err := s.neededByMembers(inst)
	if err != nil {
		return 0, err
	}
	if regardless {
		needed = noEntry
		r.followers.giveUp()
		r.snaps.giveUp()
	}
	first, err := s.FirstIndex()
	if err != nil {
		return 0, err
	}
	last, err := s.LastIndex()
	if err != nil {
		return 0, err
	}
	lastOf := func(entries int64) uint64 { return last + 1 - min(last, uint64(entries)) }
	from := lastOf(trailingEntries) // the first entry that stays
	if r.record.Kind == Durable {
		from = min(max(from, s.size.within(keep)), needed)
	}
	from = max(from, lastOf(r.host.opts.Timing.TrailingEntries))
	if from = min(from, last, r.snaps.Flushed().Index, r.snaps.needed()); from <= first {
		return 0, nil
	}
	freed := s.size.between(0, from-1)
	return freed, s.DeleteRange(first, from-1)
}
