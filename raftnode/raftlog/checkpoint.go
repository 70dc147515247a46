package raftlog

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/quorate-db/quorate/kv"
)

const (
	// A segment of which at most 1/sparseShare is still needed is retired, even if there is room for it.
	sparseShare = 16
	// checkpointBytes is about how much one checkpoint moves, unless one segment has more.
	checkpointBytes = 4 << 20
	// Up to sparesMax retired segments wait for spareKept to be overwritten.
	sparesMax = 8
	spareKept = 10 * time.Second
)

// move is the part of a checkpoint that concerns one replica.
type move struct {
	replica replica
	tabled  run     // what Pebble holds afterwards
	places  []place // of the last of those
}

// retire frees the oldest segments, and removes the entries from Pebble that have left their logs. It
// returns the size of the entries that stay in segments.
func (s *Shared) retire(ctx context.Context, l *segments) (int64, error) {
	if l.newestIsDamaged() {
		if err := s.finish(l.write(&writer{fresh: true})); err != nil {
			return 0, err
		}
	}
	for {
		first, more, rest := l.nextFirst()
		if err := s.checkpoint(l, first); err != nil || !more || ctx.Err() != nil {
			l.removeSpares(spareKept)
			return rest, errors.Join(err, ctx.Err())
		}
	}
}

func (l *segments) newestIsDamaged() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.damaged == l.files[len(l.files)-1].number
}

// nextFirst returns the oldest segment that the next checkpoint keeps, whether another checkpoint
// should follow, and the size of the entries from that segment on. In the end, the closed segments
// take at most twice the size of all entries.
func (l *segments) nextFirst() (first uint64, more bool, rest int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	live := make([]int64, len(l.files))
	for _, x := range l.indexes {
		for _, p := range x.places {
			live[p.segment-l.files[0].number] += int64(p.size)
			rest += int64(p.size)
		}
	}
	closed := l.files[:len(l.files)-1]
	var disk, moved int64
	for _, f := range closed {
		disk += f.bytes
	}
	n := 0
	for ; n < len(closed) && (disk > 2*rest || live[n] <= closed[n].bytes/sparseShare || closed[n].number <= l.damaged); n++ {
		if moved > 0 && moved+live[n] > checkpointBytes {
			return l.files[n].number, true, rest
		}
		disk, rest, moved = disk-closed[n].bytes, rest-live[n], moved+live[n]
	}
	return l.files[n].number, false, rest
}

// checkpoint makes the segments below a number unnecessary. Pebble has their batches already, and the
// sync of the checkpoint makes those durable. Writes go on meanwhile: they are in later segments, and
// override Pebble.
func (s *Shared) checkpoint(l *segments, first uint64) error {
	s.records.writing.Lock() // no replica is destroyed meanwhile
	defer s.records.writing.Unlock()
	moves, retires := l.plan(first)
	if len(moves) == 0 && !retires {
		return nil
	}
	b := s.db.NewBatch()
	err := setNumbers(b, tagSegments, first, l.salt)
	for _, m := range moves {
		if err == nil {
			err = s.addMove(b, l, m)
		}
	}
	if err == nil {
		err = s.commitCheckpoint(b)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, m := range moves {
		if x := l.indexes[m.replica]; err != nil {
			x.stale = true
		} else {
			x.places = x.places[x.before(first):]
		}
	}
	for ; err == nil && l.files[0].number < first; l.files = l.files[1:] {
		f := l.files[0]
		if f.number > l.damaged && f.bytes <= 2*l.size {
			f.retired = time.Now() // otherwise it counts as old, and is not used again
		}
		l.spares = append(l.spares, f)
	}
	return err
}

// plan returns the moves of a checkpoint, and whether it retires any segment.
func (l *segments) plan(first uint64) (moves []move, retires bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for id, x := range l.indexes {
		n := x.before(first)
		if n == 0 && !x.stale {
			continue
		}
		m := move{replica: id, places: slices.Clone(x.places[:n])}
		if last := x.base() + uint64(n) - 1; x.run.holds(last) {
			m.tabled = run{first: x.run.first, last: last}
		}
		moves, x.stale = append(moves, m), false
	}
	return moves, l.files[0].number < first
}

// addMove copies entries. One that cannot be salvaged stays damaged, and reading it reports that.
func (s *Shared) addMove(b *pebble.Batch, l *segments, m move) error {
	id := m.replica
	from, to := id.span(tagLog)
	if m.tabled.empty() {
		return b.DeleteRange(from, to, nil)
	}
	err := errors.Join(b.DeleteRange(from, id.logKey(m.tabled.first), nil), b.DeleteRange(kv.PrefixEnd(id.logKey(m.tabled.last)), to, nil))
	for i := 0; i < len(m.places) && err == nil; i++ {
		index := m.tabled.last - uint64(len(m.places)-1-i)
		data, readErr := l.read(m.places[i])
		if data, err = s.salvageEntry(id, index, data, readErr); err == nil {
			err = b.Set(id.logKey(index), data, nil)
		}
	}
	return err
}

// removeSpares removes the spares that have waited for so long, and those that are too many.
func (l *segments) removeSpares(age time.Duration) {
	l.mu.Lock()
	var kept, removed []segmentFile
	for _, f := range slices.Backward(l.spares) {
		if time.Since(f.retired) < age && len(kept) < sparesMax {
			kept = append(kept, f)
		} else {
			removed = append(removed, f)
		}
	}
	slices.Reverse(kept)
	l.spares = kept
	l.mu.Unlock()
	for _, f := range removed {
		_ = l.fs.Remove(l.path(f.number)) // the next start tries again
	}
}
