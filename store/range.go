package store

import (
	"bytes"
	"slices"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/store/engine"
)

// nextsBeforeSeek is how many records of one key are stepped over before an
// iterator seeks past all of them.
const nextsBeforeSeek = 4

// skipKey moves an iterator from a record of a key to the first record of the
// next key. prefix is the escaped key with everything before it; it is
// overwritten.
func skipKey(it engine.Iterator, prefix []byte) bool {
	for range nextsBeforeSeek {
		if !it.Next() {
			return false
		}
		if k := it.Key(); len(k) != len(prefix)+versionBytes || string(k[:len(prefix)]) != string(prefix) {
			return true
		}
	}
	// The escaped key ends in 0x00 0x01, and no other key has 0x00 0x02 there.
	prefix[len(prefix)-1]++
	return it.SeekGE(prefix)
}

// deleteRange is OP_DELETE_RANGE: the least keys of the range that exist, as
// many as the limit and the command's budget allow. Without a limit, it is all or none.
func (a *recordApplier) deleteRange(op *kvpb.Op, out *kvpb.OpResult, left *budget) error {
	limit := kv.OpsMax
	if op.Limit > 0 && op.Limit < kv.OpsMax {
		limit = int(op.Limit)
	}
	limit = min(limit, left.deletes)
	tooMany := errRangeFull
	if op.Limit == 0 && a.st.isKeyspace() && a.st.owns(op.Key) {
		limit, tooMany = max(kv.RevisionKeysMax-left.deleted, 0), errRevisionBig
	}
	end := op.EndKey
	if len(end) == 0 {
		end = a.st.desc.End
	}
	out.Resume = end
	if len(end) > 0 && bytes.Compare(op.Key, end) >= 0 {
		return nil
	}
	// One key more than the limit shows whether there are more.
	stored, err := a.liveKeys(op.Key, end, limit+1)
	if err != nil {
		return err
	}
	keys := a.withPending(stored, op.Key, end)
	for _, key := range keys {
		t, err := a.touch(key)
		if err != nil {
			return err
		}
		if !t.now.exists() {
			continue
		}
		if int(out.Deleted) == limit {
			if op.Limit == 0 {
				return tooMany
			}
			out.More, out.Resume = true, key
			break
		}
		t.remove()
		out.Deleted++
	}
	left.deletes, left.deleted = max(left.deletes-int(out.Deleted), 0), left.deleted+int(out.Deleted)
	return nil
}

// liveKeys lists keys of [start, end) that exist for the transaction, as many as
// limit, of those that existed when it began.
func (a *recordApplier) liveKeys(start, end []byte, limit int) (keys [][]byte, err error) {
	pieces := a.st.piecesIn(start, end)
	for i := range pieces {
		if keys, err = a.liveKeysOf(keys, &pieces[i], start, end, limit); err != nil || len(keys) >= limit {
			break
		}
	}
	return keys, err
}

// liveKeysOf appends those of one piece.
func (a *recordApplier) liveKeysOf(keys [][]byte, c *piece, start, end []byte, limit int) ([][]byte, error) {
	err := a.eachKey(c, start, end, func(it engine.Iterator) (more bool, err error) {
		value, err := it.Value()
		if err != nil {
			return false, err
		}
		rec, err := openRecord(it.Key(), value)
		if err != nil {
			return false, err
		}
		key, _, parsed := parseDataKey(nil, it.Key())
		if !parsed {
			return false, errChecksum
		}
		if t := a.txn.find(key); !rec.tombstone && (t == nil || t.now.exists()) {
			keys = append(keys, key)
		}
		return len(keys) < limit, nil
	})
	return keys, err
}

// eachKey calls visit at the newest record of each key of [start, end) in a piece, until visit
// returns false. The records include tombstones.
func (a *recordApplier) eachKey(c *piece, start, end []byte, visit func(engine.Iterator) (more bool, err error)) (err error) {
	it, err := a.newest().NewIter(c.dataSpan(start, end))
	if err != nil {
		return err
	}
	defer func() { err = closeWith(it, err) }()
	var prefix []byte
	for ok := it.First(); ok; ok = skipKey(it, prefix) {
		prefix = append(prefix[:0], it.Key()[:len(it.Key())-versionBytes]...)
		if more, err := visit(it); !more || err != nil {
			return err
		}
	}
	return it.Error()
}

// newestIn returns the version of the newest change in [start, end), 0 if the shard knows of none.
func (a *recordApplier) newestIn(start, end []byte) (newest kv.Version, err error) {
	left := rangeKeysMax
	pieces := a.st.piecesIn(start, end)
	for i := 0; i < len(pieces) && err == nil; i++ {
		err = a.eachKey(&pieces[i], start, end, func(it engine.Iterator) (bool, error) {
			newest = max(newest, versionOf(it.Key()))
			if a.countLive {
				value, err := it.Value()
				if err != nil {
					return false, err
				}
				if rec, err := openRecord(it.Key(), value); err != nil || rec.tombstone {
					return true, err
				}
			}
			if left--; left < 0 {
				return false, errRangeTooLarge
			}
			return true, nil
		})
	}
	return newest, err
}

// changedIn returns the version of the newest change in the range of a GUARD_UNCHANGED, whichever
// shards it lies in. v is the version of the transaction.
func (a *recordApplier) changedIn(g *kvpb.Guard, v kv.Version) (newest kv.Version, err error) {
	if newest, err = a.newestIn(g.Key, g.EndKey); err != nil {
		return 0, err
	}
	since, horizon := kv.Version(g.Versions[0]), a.st.floors.horizon
	for _, k := range a.txn.ranges {
		if bytes.Compare(k.Key, g.EndKey) < 0 && bytes.Compare(g.Key, k.EndKey) < 0 {
			newest, horizon, v = max(newest, kv.Version(k.Changed)), max(horizon, kv.Version(k.Horizon)), min(v, kv.Version(k.Lock))
		}
	}
	switch {
	case since >= v: // the next change might be below it
		return 0, errUnreached
	case newest <= since && since+1 < horizon:
		return 0, errForgotten
	}
	return newest, nil
}

// withPending adds the keys of a range that the transaction itself made or that other shards have,
// and sorts.
func (a *recordApplier) withPending(keys [][]byte, start, end []byte) [][]byte {
	added := false
	for _, t := range a.txn.list {
		inRange := kv.Span{Start: start, End: end}.Contains(t.key)
		if inRange && t.now.exists() && (!t.base.exists() || t.elsewhere != nil) {
			keys = append(keys, t.key)
			added = true
		}
	}
	if added {
		slices.SortFunc(keys, bytes.Compare)
	}
	return keys
}
