package store

import (
	"bytes"
	"slices"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// lockIndex is what apply keeps of a shard's locks from call to call. To read all of them whenever
// one is removed would take long, because the engine keeps removed rows for a while.
type lockIndex struct {
	at     map[kv.Version]int64 // the number of locks of each version
	ranges []*kvpb.Attempt      // locks on ranges, by key
}

func (x *lockIndex) add(lock *kvpb.Attempt) {
	k := lock.Keys[0]
	x.at[kv.Version(k.Lock)]++
	if len(k.EndKey) > 0 {
		i, _ := slices.BinarySearchFunc(x.ranges, k.Key, func(r *kvpb.Attempt, key []byte) int { return bytes.Compare(r.Keys[0].Key, key) })
		x.ranges = slices.Insert(x.ranges, i, lock)
	}
}

func (x *lockIndex) remove(lock *kvpb.Attempt) {
	k := lock.Keys[0]
	if x.at[kv.Version(k.Lock)]--; x.at[kv.Version(k.Lock)] == 0 {
		delete(x.at, kv.Version(k.Lock))
	}
	x.ranges = slices.DeleteFunc(x.ranges, func(r *kvpb.Attempt) bool { return bytes.Equal(r.Keys[0].Key, k.Key) })
}

// oldest returns the version of the oldest lock, 0 if there is none.
func (x *lockIndex) oldest() (oldest kv.Version) {
	for v := range x.at {
		if oldest == 0 || v < oldest {
			oldest = v
		}
	}
	return oldest
}

// lockApplier finds the locks that are in the way of a command.
type lockApplier struct {
	*applyBatch
	index *lockIndex // nil until needed
}

// indexLocks reads all locks, unless that has been done.
func (a *lockApplier) indexLocks() error {
	if a.index != nil {
		return nil
	}
	x := &lockIndex{at: map[kv.Version]int64{}}
	if a.st.locked != 0 {
		err := visitAttempts(a.newest(), &a.st.layout, tableLocks, func(lock *kvpb.Attempt) bool {
			x.add(lock)
			return true
		})
		if err != nil {
			return err
		}
	}
	a.index = x
	return nil
}

// lockAround returns a lock on a range that begins before a key and ends after it, nil if there is
// none. Locks of the attempt but do not count.
func (a *lockApplier) lockAround(key []byte, but *kvpb.RequestID) (*kvpb.Attempt, error) {
	if a.st.locked == 0 {
		return nil, nil
	}
	if err := a.indexLocks(); err != nil {
		return nil, err
	}
	for _, lock := range a.index.ranges {
		if k := lock.Keys[0]; bytes.Compare(k.Key, key) < 0 && bytes.Compare(key, k.EndKey) < 0 && !sameAttempt(lock.Id, but) {
			return lock, nil
		}
	}
	return nil, nil
}

// lockIn returns the first lock on a key in [start, end), nil if there is none. Locks of the attempt
// but do not count.
func (a *lockApplier) lockIn(start, end []byte, but *kvpb.RequestID) (*kvpb.Attempt, error) {
	if lock, err := a.lockAround(start, but); lock != nil || err != nil || a.st.locked == 0 {
		return lock, err
	}
	return findLock(a.newest(), &a.st.layout, start, end, func(lock *kvpb.Attempt) bool { return !sameAttempt(lock.Id, but) })
}

// lockAt returns the lock under a key, nil if there is none.
func (a *lockApplier) lockAt(key []byte) (*kvpb.Attempt, error) {
	if a.st.locked == 0 {
		return nil, nil
	}
	a.kbuf = lockKey(a.kbuf[:0], a.st.spaceOf(key), key)
	return readAttempt(a.newest(), a.kbuf)
}

// lockedFor returns a lock on a key that transactions name, nil if there is none.
func (a *lockApplier) lockedFor(txns []*kvpb.Txn) (*kvpb.Attempt, error) {
	if a.st.locked == 0 {
		return nil, nil
	}
	for _, t := range txns {
		if a.format >= kv.EntryFormat4 && a.st.isKeyspace() {
			if lock, err := a.lockedInKeyspace(t); lock != nil || err != nil {
				return lock, err
			}
			continue
		}
		for key, end := range namedRanges(t) {
			if lock, err := a.lockIn(key, end, nil); lock != nil || err != nil {
				return lock, err
			}
		}
	}
	return nil, nil
}
