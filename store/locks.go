package store

import (
	"bytes"
	"cmp"
	"errors"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/store/engine"
)

// Transactions over several shards leave two kinds of rows, each an encoded kvpb.Attempt, in the
// space of the user key that they belong to. A split therefore copies none, and a merge unites
// them. docs/internals/transactions.md explains the protocol.
//
//   - A lock, under its key. A key has at most one. It names one key, and the version of the lock. A
//     lock on a range is stored under the first key of the range, and names its end, too.
//   - A decision, under the anchor: what the attempt writes to keys that other shards have locked.

// openTxns describes the rows of attempts that a shard has. It is replicated.
type openTxns struct {
	// locked is the version of the oldest lock, 0 if there is none. A transaction writes above the
	// versions of its locks, so everything below locked stays as it is.
	locked    kv.Version
	locks     int64
	decisions int64
}

// union returns what the shard has that two shards become.
func (o openTxns) union(other openTxns) openTxns {
	out := openTxns{locked: min(o.locked, other.locked), locks: o.locks + other.locks, decisions: o.decisions + other.decisions}
	if out.locked == 0 {
		out.locked = max(o.locked, other.locked)
	}
	return out
}

// settled returns the last version at which nothing can change any more.
func (s *state) settled() kv.Version {
	if s.locked != 0 && !s.isKeyspace() { // no lock in a keyspace writes (K3)
		return s.locked - 1
	}
	return s.applied.LastVersion
}

func lockKey(dst []byte, space uint64, key []byte) []byte {
	return append(tablePrefix(dst, space, tableLocks), key...)
}

func decisionKey(dst []byte, space uint64, attempt *kvpb.Attempt) []byte {
	at := placeOfRequest(attempt.Id.IssuedMs, idOf(attempt.Id), 0)
	return append(append(tablePrefix(dst, space, tableDecisions), at[:]...), attempt.Anchor...)
}

// sameAttempt reports whether two ids of attempts are equal. b may be nil.
func sameAttempt(a, b *kvpb.RequestID) bool {
	return b != nil && a.Hi == b.Hi && a.Lo == b.Lo && a.IssuedMs == b.IssuedMs
}

// openAttempt checks and decodes a row. The result does not alias the value.
func openAttempt(key, value []byte) (*kvpb.Attempt, error) {
	content, err := unseal(key, value)
	if err != nil {
		return nil, err
	}
	row := &kvpb.Attempt{}
	if err := proto.Unmarshal(content, row); err != nil || row.Id == nil {
		return nil, errChecksum
	}
	return row, nil
}

// readAttempt returns the row under an engine key, nil if there is none.
func readAttempt(r engine.Reader, key []byte) (*kvpb.Attempt, error) {
	value, closer, err := r.Get(key)
	if errors.Is(err, engine.ErrNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	row, err := openAttempt(key, value)
	return row, closeWith(closer, err)
}

// visitAttempts visits the rows of one of the two tables until visit returns false. Locks come in
// the order of their keys.
func visitAttempts(src iterSource, p *layout, table byte, visit func(*kvpb.Attempt) bool) (err error) {
	m, err := openMerged(src, p.indexSources(table), table, nil, nil)
	if err != nil {
		return err
	}
	defer func() { err = closeWith(m, err) }()
	for ok := m.First(); ok; ok = m.Next() {
		value, err := m.Value()
		if err != nil {
			return err
		}
		row, err := openAttempt(m.Key(), value)
		if err != nil {
			return err
		}
		if !visit(row) {
			return nil
		}
	}
	return m.Error()
}

// findLock returns the first lock on a key in [start, end) that matches, nil if there is none.
func findLock(src iterSource, p *layout, start, end []byte, matches func(*kvpb.Attempt) bool) (found *kvpb.Attempt, err error) {
	if len(end) > 0 && bytes.Compare(start, end) >= 0 {
		return nil, nil
	}
	pieces := p.piecesIn(start, end)
	for i := range pieces {
		if found, err = findLockIn(src, &pieces[i], start, end, matches); found != nil || err != nil {
			break
		}
	}
	return found, err
}

func findLockIn(src iterSource, c *piece, start, end []byte, matches func(*kvpb.Attempt) bool) (found *kvpb.Attempt, err error) {
	start, end = c.clip(start, end)
	upper := tablePrefix(nil, c.space, tableLocks+1)
	if len(end) > 0 {
		upper = lockKey(nil, c.space, end)
	}
	it, err := src.NewIter(lockKey(nil, c.space, start), upper)
	if err != nil {
		return nil, err
	}
	defer func() { err = closeWith(it, err) }()
	for ok := it.First(); ok; ok = it.Next() {
		value, err := it.Value()
		if err != nil {
			return nil, err
		}
		lock, err := openAttempt(it.Key(), value)
		if err != nil {
			return nil, err
		}
		if matches(lock) {
			return lock, nil
		}
	}
	return nil, it.Error()
}

// blockingLock returns a lock under which a key in [start, end) may still be written at or below a
// version, nil if there is none.
func (v view) blockingLock(start, end []byte, at kv.Version) (*kvpb.Attempt, error) {
	return findLock(sameView{v.it}, &v.layout, start, end, func(lock *kvpb.Attempt) bool {
		return lock.Keys[0].Write && kv.Version(lock.Keys[0].Lock) < at
	})
}

// refuseLocked sets the answer of a read that meets a lock.
func refuseLocked(resp *kvpb.ReadResponse, lock *kvpb.Attempt) {
	resp.Status, resp.Detail, resp.Lock = kvpb.Status_STATUS_LOCKED, lockedDetail, lock
	resp.Gets, resp.Items, resp.CommonPrefixes, resp.Resume = nil, nil, nil, nil
}

// lockedGets refuses single keys that a transaction may still write.
func (v view) lockedGets(req *kvpb.ReadRequest, at kv.Version, resp *kvpb.ReadResponse) error {
	if v.locked == 0 || req.ThroughLocks {
		return nil
	}
	for _, key := range req.Gets {
		if lock, err := v.blockingLock(key, keyAfter(key), at); lock != nil || err != nil {
			refuseLocked(resp, lock)
			return err
		}
	}
	return nil
}

// lockedScan refuses the page of a scan if a transaction may still write into what it covers.
func (v view) lockedScan(req *kvpb.ReadRequest, at kv.Version, resp *kvpb.ReadResponse) error {
	if v.locked == 0 || req.ThroughLocks {
		return nil
	}
	start, end := req.Scan.Start, req.Scan.End
	if resp.Resume != nil && req.Scan.Reverse {
		start = resp.Resume
	} else if resp.Resume != nil {
		end = resp.Resume
	}
	lock, err := v.blockingLock(start, end, at)
	if lock != nil {
		refuseLocked(resp, lock)
	}
	return err
}

// addOldestLock adds the oldest lock to the answer of a read that waits only for it.
func (v view) addOldestLock(req *kvpb.ReadRequest, resp *kvpb.ReadResponse) (err error) {
	if resp.Status == kvpb.Status_STATUS_NOT_READY && kv.Version(req.MinVersion) <= v.applied.LastVersion {
		resp.Lock, err = findLock(sameView{v.it}, &v.layout, v.desc.Start, v.desc.End, func(lock *kvpb.Attempt) bool {
			return kv.Version(lock.Keys[0].Lock) == v.locked
		})
	}
	return err
}

// countOpen counts the rows that a layout holds.
func countOpen(src iterSource, p *layout) (o openTxns, err error) {
	err = visitAttempts(src, p, tableLocks, func(lock *kvpb.Attempt) bool {
		o = o.union(openTxns{locked: kv.Version(lock.Keys[0].Lock), locks: 1})
		return true
	})
	if err != nil {
		return o, err
	}
	err = visitAttempts(src, p, tableDecisions, func(*kvpb.Attempt) bool {
		o.decisions++
		return true
	})
	return o, err
}

// Locks returns the attempts that have locked keys in the shard, the oldest lock first, at most
// limit of them. Each has its id, its anchor, its coordinator and the locked keys.
func (r *Replica) Locks(limit int) ([]*kvpb.Attempt, error) {
	byID := map[requestID]*kvpb.Attempt{}
	var out []*kvpb.Attempt
	err := r.visitOpen(tableLocks, func(lock *kvpb.Attempt) bool {
		if of := byID[idOf(lock.Id)]; of != nil {
			of.Keys = append(of.Keys, lock.Keys...)
			return true
		}
		byID[idOf(lock.Id)] = lock
		out = append(out, lock)
		return true
	})
	slices.SortStableFunc(out, func(a, b *kvpb.Attempt) int { return cmp.Compare(a.Keys[0].Lock, b.Keys[0].Lock) })
	return out[:min(limit, len(out))], err
}

// Decisions returns decisions that the shard keeps for other shards, the oldest attempt first, at
// most limit of them.
func (r *Replica) Decisions(limit int) (out []*kvpb.Attempt, err error) {
	err = r.visitOpen(tableDecisions, func(d *kvpb.Attempt) bool {
		out = append(out, d)
		return len(out) < limit
	})
	return out, err
}

func (r *Replica) visitOpen(table byte, visit func(*kvpb.Attempt) bool) error {
	if st := r.current.Load(); st.locks+st.decisions == 0 {
		return nil
	}
	if err := r.db.enter(); err != nil {
		return asError(kv.OutcomeNone, "open transactions", err)
	}
	defer r.db.leave()
	v, err := r.view()
	if err == nil {
		err = closeWith(v.it, visitAttempts(sameView{v.it}, &v.layout, table, visit))
	}
	if err != nil {
		return asError(kv.OutcomeNone, "open transactions", err)
	}
	return nil
}
