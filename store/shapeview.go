package store

import (
	"bytes"
	"context"
	"slices"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/store/engine"
)

// lockRight locks the open replica of the right neighbour named by an ABSORB; nil if there is
// none, or if the command will be refused anyway. A replica is always locked before its right
// neighbour.
func (r *Replica) lockRight(c *kvpb.Command) *Replica {
	if c.GetKind() != kvpb.CommandKind_COMMAND_ABSORB {
		return nil
	}
	st := r.current.Load()
	if st.frozen.index != 0 || st.desc.Generation != c.Shape.Generation || !isRightOf(st.desc, c.Shape.Other) {
		return nil
	}
	r.db.mu.Lock()
	right := r.db.replicas[kv.ShardID(c.Shape.Other.Shard)]
	r.db.mu.Unlock()
	if right == nil || !bytes.Equal(right.current.Load().desc.Start, st.desc.End) {
		return nil
	}
	right.mu.Lock()
	return right
}

// settleShape completes a run after its commit: it releases db.mu and removes unused data.
// After a crash in between, Open removes it.
func (r *Replica) settleShape(s *shapeRun, st *state, failed error) {
	if failed == nil && s.absorbed != 0 {
		delete(r.db.replicas, s.absorbed)
		if s.right != nil {
			s.right.failWithLocked(ErrAbsorbed)
		}
	}
	if s.locked {
		r.db.mu.Unlock()
		s.locked = false
	}
	if failed != nil {
		return
	}
	if len(s.gone.pieces)+len(s.gone.homes) > 0 {
		if err := r.db.removeUnused(s.gone); err != nil {
			r.log.Warn("unused data remains until the next start", "error", err)
		}
	}
	if s.changed {
		r.dropView()
	}
	switch {
	case st.prepared.index != 0 && s.changed:
		r.keepView(st)
	case st.frozen.index != r.frozenOnDisk.Load():
		r.flushFrozen(st.frozen.index)
	}
	if v := r.prepareView.Load(); v != nil && st.applied.NowMs-v.st.applied.NowMs > viewKeptMs {
		r.dropView()
	}
}

// viewKeptMs is how long, in the shard's time, a view waits for CountRight. While it exists,
// the engine keeps deleted data.
const viewKeptMs = 5 * 60 * 1000

// flushFrozen makes a freeze durable before it shows: the left neighbour counts on
// finding it, also after a crash (see 0011).
func (r *Replica) flushFrozen(index uint64) {
	if index != 0 {
		if err := r.db.eng.Flush(); err != nil {
			r.log.Warn("the freeze is not on disk yet; trying again", "err", err)
			return // OnShape's reader flushes again: see FreezePending
		}
	}
	r.frozenOnDisk.Store(index)
}

// FreezePending reports whether a shard is frozen and that is not on disk yet. Flush
// writes it.
func (db *DB) FreezePending(shard kv.ShardID) bool {
	db.mu.Lock()
	r := db.replicas[shard]
	db.mu.Unlock()
	if r == nil {
		return false
	}
	index := r.current.Load().frozen.index
	return index != 0 && index != r.frozenOnDisk.Load()
}

// Frozen returns the index at which the shard was frozen and the shard that is to absorb it;
// zeros if it is not frozen, or if that is not on disk yet.
func (r *Replica) Frozen() (index uint64, into kv.ShardID) {
	f := r.current.Load().frozen
	if f.index == 0 || f.index != r.frozenOnDisk.Load() {
		return 0, 0
	}
	return f.index, f.into
}

// keepView keeps the state as a prepared split finds it, for CountRight.
func (r *Replica) keepView(st *state) {
	im := &image{db: r.db, st: st, snap: r.db.eng.NewSnapshot()}
	r.db.images.add(im)
	r.prepareView.Store(im)
}

// takeView removes and returns the view of the prepared split; nil if there is none. The caller
// closes it.
func (r *Replica) takeView() *image { return r.prepareView.Swap(nil) }

// dropView closes the view of a prepared split, unless a running count has taken it.
func (r *Replica) dropView() {
	im := r.takeView()
	if im == nil {
		return
	}
	r.db.images.remove(im)
	if err := im.release(); err != nil {
		r.log.Warn("closing a view failed", "error", err)
	}
}

// stepsPerView bounds the records that SplitKey reads in one view, and walkBytes their size.
const stepsPerView = 10_000

// CountRight counts the right half of the split that was prepared last: exactly what
// it held when the entry of index prepared was applied. It can be called once for
// each prepare, and reads all of the half.
func (r *Replica) CountRight(ctx context.Context) (key []byte, prepared uint64, f *kvpb.Figures, err error) {
	im := r.takeView()
	if im == nil {
		return nil, 0, nil, kv.Errorf(kv.CodeConflict, kv.OutcomeNone, "no split is prepared, or it was counted already")
	}
	defer func() { err = closeWith(im, err) }()
	if err := r.db.enter(); err != nil {
		return nil, 0, nil, asError(kv.OutcomeNone, "count", err)
	}
	defer r.db.leave()
	im.mu.Lock()
	defer im.mu.Unlock()
	if im.snap == nil {
		return nil, 0, nil, asError(kv.OutcomeNone, "count", ErrClosed)
	}
	p := im.st.prepared
	f = &kvpb.Figures{}
	for _, c := range im.st.piecesIn(p.key, nil) {
		if err := countPiece(ctx, yielding(im.snap, r.db.pacer), &c, p.key, f); err != nil {
			if ctx.Err() == nil {
				err = asError(kv.OutcomeNone, "count", err)
			}
			return nil, 0, nil, err
		}
	}
	// The view is of the end of the prepare's entry.
	f.Keys -= p.right.keys
	f.Bytes -= p.right.bytes
	return bytes.Clone(p.key), p.index, f, nil
}

// countPiece adds what a piece holds from a key on.
func countPiece(ctx context.Context, src iterSource, c *piece, from []byte, f *kvpb.Figures) (err error) {
	lower, upper := c.dataSpan(from, nil)
	for lower != nil && err == nil {
		if err = ctx.Err(); err == nil {
			lower, err = countSome(src, lower, upper, f)
		}
	}
	return err
}

// countSome adds whole keys with about walkBytes, and returns where the rest begins, nil if there is none.
func countSome(src iterSource, lower, upper []byte, f *kvpb.Figures) (rest []byte, err error) {
	it, err := src.NewIter(lower, upper)
	if err != nil {
		return nil, err
	}
	defer func() { err = closeWith(it, err) }()
	var prefix, user []byte
	read := 0
	for ok := it.First(); ok; ok = it.Next() {
		rec, newest, err := openNext(it, &prefix, &user)
		if err != nil {
			return nil, err
		}
		if newest && read >= walkBytes {
			return bytes.Clone(it.Key()), nil
		}
		if read += len(it.Key()) + len(rec.value); rec.tombstone {
			continue
		}
		f.Bytes += int64(len(user) + len(rec.value))
		if newest {
			f.Keys++
		}
	}
	return nil, it.Error()
}

// openNext reads the record at an iterator that moves up one by one. newest reports whether it
// is the first of its key. prefix and user keep the key from call to call.
func openNext(it engine.Iterator, prefix, user *[]byte) (rec record, newest bool, err error) {
	k := it.Key()
	n := splitKey(k)
	if n == len(k) {
		return record{}, false, errChecksum
	}
	if newest = !bytes.Equal(*prefix, k[:n]); newest {
		var ok bool
		if *user, ok = unescape((*user)[:0], k[headerBytes:n]); !ok {
			return record{}, false, errChecksum
		}
		*prefix = append((*prefix)[:0], k[:n]...)
	}
	value, err := it.Value()
	if err != nil {
		return record{}, false, err
	}
	rec, err = openRecord(k, value)
	return rec, newest, err
}

// SplitKey returns the first key of the second half of the shard by bytes, as short as its
// lower neighbour allows; ok is false if there are fewer than two keys. It reads about half of
// the shard, in views of bounded size, while writes continue.
func (r *Replica) SplitKey(ctx context.Context) (key []byte, ok bool, err error) {
	s := splitSearch{half: r.current.Load().counters.bytes / 2}
	for more := true; more; {
		if err := ctx.Err(); err != nil {
			return nil, false, err
		}
		if more, err = r.splitStep(&s); err != nil {
			return nil, false, asError(kv.OutcomeNone, "split key", err)
		}
	}
	if s.below == nil {
		return nil, false, nil
	}
	return separator(s.below, s.last), true, nil
}

// splitSearch is the progress of SplitKey: below and last are the last two keys found, nil if
// there were fewer; size is the size of all keys but last.
type splitSearch struct {
	half, size  int64
	below, last []byte
	lastSize    int64
}

// splitStep continues with a new view; more reports that the middle has not been reached.
func (r *Replica) splitStep(s *splitSearch) (more bool, err error) {
	if err := r.db.enter(); err != nil {
		return false, err
	}
	defer r.db.leave()
	v, err := r.view()
	if err != nil {
		return false, err
	}
	defer func() { err = closeWith(v.it, err) }()
	from := v.desc.Start
	if s.last != nil {
		from = append(slices.Clone(s.last), 0)
	}
	steps, read := 0, 0
	for _, c := range v.piecesIn(from, nil) {
		v.it.SetBounds(c.dataSpan(from, nil))
		var prefix, user []byte
		for ok := v.it.First(); ok; ok = v.it.Next() {
			rec, newest, err := openNext(v.it, &prefix, &user)
			if err != nil {
				return false, err
			}
			if newest {
				if s.below != nil && s.size >= s.half {
					return false, nil
				}
				if steps >= stepsPerView || read >= walkBytes {
					return true, nil
				}
				s.next(user)
			}
			if steps, read = steps+1, read+len(rec.value); !rec.tombstone {
				s.lastSize += int64(len(user) + len(rec.value))
			}
		}
		if err := v.it.Error(); err != nil {
			return false, err
		}
	}
	return false, nil
}

// next moves to another key.
func (s *splitSearch) next(key []byte) {
	s.size += s.lastSize
	s.lastSize = 0
	s.below, s.last = s.last, slices.Clone(key)
}

// separator returns the shortest key above a and at or below b, for a below b.
func separator(a, b []byte) []byte {
	n := 0
	for n < len(a) && a[n] == b[n] {
		n++
	}
	return b[:n+1]
}
