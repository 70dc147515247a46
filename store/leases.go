package store

import (
	"bytes"
	"cmp"
	"errors"
	"math"
	"slices"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/store/engine"
)

// From kv.EntryFormat4 on, the row of a lease has flags as a fifth number.
const (
	leaseLimited = 1 << iota
	// leaseUnlisted: it has no row in tableDeadlines. Only older releases read that table, and moving the
	// row took most of the time of a renewal.
	leaseUnlisted
)

func decodeLease(key, content []byte) (_ *kvpb.Lease, flags int64, err error) {
	l, f := &kvpb.Lease{Id: numberOf(key, 0)}, readFields(content)
	f.numbers(&l.TtlMs, &l.DeadlineMs, &l.KeyCount, &l.Bytes)
	if len(f.Rest) > 0 {
		f.numbers(&flags)
	}
	if l.Limited = flags&leaseLimited != 0; f.Failed || len(f.Rest) > 0 {
		err = errChecksum
	}
	return l, flags, err
}

// readLease returns nil if there is no such lease.
func readLease(src iterSource, s *state, id int64) (l *kvpb.Lease, err error) {
	err = eachRowOf(src, s, tableLeases, id, func(key, content []byte) (_ bool, err error) {
		l, _, err = decodeLease(key, content)
		return false, err
	})
	return l, err
}

// attachedKeys returns the keys of a lease, ascending.
func attachedKeys(src iterSource, s *state, id int64) (keys [][]byte, err error) {
	err = eachRowOf(src, s, tableAttached, id, func(key, _ []byte) (bool, error) {
		keys = append(keys, bytes.Clone(key[headerBytes+8:]))
		return true, nil
	})
	slices.SortFunc(keys, bytes.Compare)
	return keys, err
}

func queryLeases(src iterSource, s *state, q *kvpb.LeaseQuery) (out []*kvpb.Lease, err error) {
	if q.Id != 0 {
		l, err := readLease(src, s, q.Id)
		if l == nil || err != nil {
			return nil, err
		}
		if q.Keys {
			l.Keys, err = attachedKeys(src, s, q.Id)
		}
		return []*kvpb.Lease{l}, err
	}
	err = eachRow(src, s, tableLeases, bigEndian(q.After), nil, func(key, content []byte) (bool, error) {
		l, _, err := decodeLease(key, content)
		if l.Id != q.After {
			out = append(out, l)
		}
		return q.Limit == 0 || len(out) < int(q.Limit), err
	})
	return out, err
}

// RevokeCommand returns the command that revokes leases which are due at nowMs, and whether any is. It
// uses one version for each of its transactions. sinceMs is the time since which holders have been able
// to renew without a break; a lease is spared for kv.LeaseSpared after it. Leases with a locked key come
// last and by themselves, because a shard refuses the whole command for one lock.
func (r *Replica) RevokeCommand(nowMs, sinceMs int64) (*kvpb.Command, bool) {
	if st := r.current.Load(); !st.isOpen() || st.ks.leases == 0 {
		return nil, false
	}
	c := &kvpb.Command{Kind: kvpb.CommandKind_COMMAND_WRITE}
	err := r.inView(func(v view) error {
		due, err := r.dueLeases(v, nowMs, sinceMs)
		if err == nil && v.locked != 0 && len(due) > 0 {
			due, err = v.unlockedFirst(due)
		}
		for keys := int64(0); err == nil && len(due) > 0 && len(c.Txns) < kv.OpsMax && keys < sweepItemsMax; due = due[1:] {
			keys += due[0].KeyCount
			op := &kvpb.Op{Kind: kvpb.OpKind_OP_REVOKE, Key: v.desc.Start, Lease: due[0].Id, DueMs: nowMs}
			c.Txns = append(c.Txns, &kvpb.Txn{Then: []*kvpb.Op{op}})
		}
		return err
	})
	if err != nil {
		r.log.Warn("cannot search for due leases", "error", err)
	}
	if err != nil || len(c.Txns) == 0 {
		return nil, false
	}
	return c, true
}

// leaseScan is what a replica has found when it last read all leases.
type leaseScan struct {
	applied kv.Applied
	firstMs int64 // the earliest deadline
}

// noneDue reports whether no lease can be due, also none that was granted since. It may be called on nil.
func (s *leaseScan) noneDue(applied kv.Applied, nowMs int64) bool {
	return s != nil && nowMs < s.firstMs && (applied.Index == s.applied.Index || nowMs < s.applied.NowMs+kv.LeaseTTLMin.Milliseconds())
}

// dueLeases returns leases that are due, by deadline: kv.OpsMax at most, or all if some may be locked.
func (r *Replica) dueLeases(v view, nowMs, sinceMs int64) (due []*kvpb.Lease, err error) {
	if r.leaseScan.Load().noneDue(v.applied, nowMs) {
		return nil, nil
	}
	scan := &leaseScan{applied: v.applied, firstMs: math.MaxInt64}
	err = eachRow(sameView{v.it}, v.state, tableLeases, nil, nil, func(key, content []byte) (bool, error) {
		l, _, err := decodeLease(key, content)
		scan.firstMs = min(scan.firstMs, l.DeadlineMs)
		if l.DeadlineMs <= nowMs && nowMs-sinceMs >= kv.LeaseSpared(l.TtlMs).Milliseconds() {
			due = append(due, l)
		}
		return len(due) < kv.OpsMax || v.locked != 0, err
	})
	if err == nil && len(due) == 0 {
		r.leaseScan.Store(scan)
	}
	slices.SortStableFunc(due, func(a, b *kvpb.Lease) int { return cmp.Compare(a.DeadlineMs, b.DeadlineMs) })
	return due, err
}

// unlockedFirst returns the first kv.OpsMax leases without a locked key, or all if there is no such lease.
func (v view) unlockedFirst(leases []*kvpb.Lease) (free []*kvpb.Lease, err error) {
	var locked []kv.Span
	err = visitAttempts(sameView{v.it}, &v.layout, tableLocks, func(lock *kvpb.Attempt) bool {
		locked = append(locked, kv.Span{Start: lock.Keys[0].Key, End: endOf(lock.Keys[0])})
		return true
	})
	for i := 0; i < len(leases) && len(free) < kv.OpsMax && err == nil; i++ {
		var keys [][]byte
		keys, err = attachedKeys(sameView{v.it}, v.state, leases[i].Id)
		if !slices.ContainsFunc(locked, func(s kv.Span) bool {
			at, _ := slices.BinarySearchFunc(keys, s.Start, bytes.Compare)
			return at < len(keys) && s.Contains(keys[at])
		}) {
			free = append(free, leases[i])
		}
	}
	if len(free) == 0 {
		return leases, err
	}
	return free, err
}

// heldLease is a lease in a transaction.
type heldLease struct {
	*kvpb.Lease
	storedMs int64 // its deadline before the transaction, 0 if it is new
	unlisted bool  // see leaseUnlisted
	revoked  bool
}

// leaseApplier grants, renews and revokes the leases of a keyspace.
type leaseApplier struct {
	*applyBatch
	records *recordApplier
}

// lease returns a lease as the transaction has left it, nil if there is none.
func (a *leaseApplier) lease(id int64) (*heldLease, error) {
	if l := a.txn.leases[id]; l != nil {
		return l, nil
	}
	key := a.st.row(tableLeases, id)
	value, closer, err := a.newest().Get(key)
	if errors.Is(err, engine.ErrNotFound) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	var l *kvpb.Lease
	var flags int64
	if value, err = unseal(key, value); err == nil {
		l, flags, err = decodeLease(key, value)
	}
	if err := closeWith(closer, err); err != nil {
		return nil, err
	}
	held := a.hold(l, l.DeadlineMs)
	held.unlisted = flags&leaseUnlisted != 0
	return held, nil
}

func (a *leaseApplier) hold(l *kvpb.Lease, storedMs int64) *heldLease {
	if a.txn.leases == nil {
		a.txn.leases = map[int64]*heldLease{}
	}
	a.txn.leases[l.Id] = &heldLease{Lease: l, storedMs: storedMs}
	return a.txn.leases[l.Id]
}

func errNoLease(id int64) error {
	return refusalf(kvpb.Reason_REASON_LEASE_NOT_FOUND, "there is no lease %d: it has expired or was revoked", id)
}

func (a *leaseApplier) grant(id, ttlMs int64) (*heldLease, error) {
	n := a.st.ks.leases
	for _, l := range a.txn.leases {
		if l.storedMs == 0 {
			n++
		}
	}
	if n >= kv.LeasesMax {
		return nil, refusalf(kvpb.Reason_REASON_TOO_MANY_LEASES, "a keyspace has at most %d leases", kv.LeasesMax)
	}
	return a.hold(&kvpb.Lease{Id: id, TtlMs: ttlMs, DeadlineMs: a.expiry(ttlMs), Limited: len(a.unwritable()) > 0}, 0), nil
}

// unwritable returns the parts of the keyspace that the transaction's caller may not write.
func (a *leaseApplier) unwritable() (gaps []kv.Span) {
	if len(a.txn.writable) == 0 {
		return nil
	}
	rest := kv.ShardSpan(a.st.desc)
	for _, r := range a.txn.writable {
		if !rest.Overlaps(kv.Span{Start: r.Start, End: r.End}) {
			continue
		}
		if bytes.Compare(rest.Start, r.Start) < 0 {
			gaps = append(gaps, kv.Span{Start: rest.Start, End: r.Start})
		}
		if len(r.End) == 0 || !rest.Contains(r.End) {
			return gaps
		}
		rest.Start = r.End
	}
	return append(gaps, rest)
}

// mayUse returns a refusal if a lease has a key that the transaction's caller may not write.
func (a *leaseApplier) mayUse(l *kvpb.Lease) error {
	for _, gap := range a.unwritable() {
		upper := kv.PrefixEnd(bigEndian(l.Id))
		if len(gap.End) > 0 {
			upper = append(bigEndian(l.Id), gap.End...)
		}
		err := eachRow(a.newest(), &a.st, tableAttached, append(bigEndian(l.Id), gap.Start...), upper, func(_, _ []byte) (bool, error) {
			return false, refusalf(kvpb.Reason_REASON_LEASE_FORBIDDEN, "lease %d has a key that the token may not write", l.Id)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// lockOnLease returns a lock on a key of a lease, nil if there is none.
func (a *lockApplier) lockOnLease(id int64) (lock *kvpb.Attempt, err error) {
	keys, err := attachedKeys(a.newest(), &a.st, id)
	for i := 0; i < len(keys) && lock == nil && err == nil; i++ {
		lock, err = a.lockIn(keys[i], keyAfter(keys[i]), nil)
	}
	return lock, err
}

// leaseOp evaluates OP_GRANT, OP_RENEW and OP_REVOKE.
func (a *leaseApplier) leaseOp(op *kvpb.Op, out *kvpb.OpResult) error {
	l, err := a.lease(op.Lease)
	switch {
	case err != nil:
		return err
	case op.Kind == kvpb.OpKind_OP_GRANT:
		if l != nil {
			return refusalf(kvpb.Reason_REASON_LEASE_EXISTS, "lease %d exists already", op.Lease)
		}
		if l, err = a.grant(op.Lease, op.TtlMs); err == nil {
			out.Lease = l.Lease
		}
		return err
	case op.DueMs != 0 && (l == nil || l.DeadlineMs > op.DueMs):
		return nil
	case l == nil:
		return errNoLease(op.Lease)
	}
	if err := a.mayUse(l.Lease); err != nil {
		return err
	}
	if op.Kind == kvpb.OpKind_OP_RENEW {
		l.DeadlineMs, out.Lease = a.expiry(l.TtlMs), l.Lease
		return nil
	}
	keys, err := attachedKeys(a.newest(), &a.st, l.Id)
	if err != nil {
		return err
	}
	for _, key := range keys {
		t, err := a.records.touch(key)
		if err != nil {
			return err
		}
		if t.now.revisions().lease != l.Id {
			return errChecksum // the index and the record do not agree
		}
		t.remove()
	}
	l.revoked, out.Found, out.Deleted = true, true, uint32(len(keys))
	return nil
}

// countAttached counts the keys that a transaction attaches and detaches.
func (a *leaseApplier) countAttached() error {
	for _, t := range a.txn.list {
		was, now := t.base.revisions().lease, t.now.revisions().lease
		if !t.revises() || was == now {
			continue
		}
		for _, by := range [...]struct{ id, keys int64 }{{was, -1}, {now, 1}} {
			if by.id == 0 {
				continue
			}
			l, err := a.lease(by.id)
			if err != nil {
				return err
			}
			if l == nil {
				return errChecksum // K5
			}
			l.KeyCount, l.Bytes = l.KeyCount+by.keys, l.Bytes+by.keys*int64(len(t.key))
		}
	}
	for _, l := range a.txn.leases {
		if l.KeyCount > kv.RevisionKeysMax || l.Bytes > kv.RevisionBytesMax {
			return refusalf(kvpb.Reason_REASON_TOO_LARGE, "a lease has at most %d keys of %d bytes together", kv.RevisionKeysMax, kv.RevisionBytesMax)
		}
	}
	return nil
}

// writeLeases writes the rows of a transaction's leases. Their order does not matter.
func (a *leaseApplier) writeLeases() {
	for _, t := range a.txn.list {
		was, now := t.base.revisions().lease, t.now.revisions().lease
		if !t.revises() || was == now {
			continue
		}
		if was != 0 {
			a.batch.Delete(indexKey(nil, a.st.spaceOf(t.key), tableAttached, uint64(was), t.key))
		}
		if now != 0 {
			a.setRow(indexKey(nil, a.st.spaceOf(t.key), tableAttached, uint64(now), t.key))
		}
	}
	for _, l := range a.txn.leases {
		a.writeLease(l)
	}
}

func (a *leaseApplier) writeLease(l *heldLease) {
	st, moved, listed := &a.st, l.storedMs != l.DeadlineMs, a.format < kv.EntryFormat4 && !l.unlisted
	if l.storedMs == 0 {
		st.ks.leases++
	} else if !l.unlisted && (moved || l.revoked || !listed) {
		a.batch.Delete(st.row(tableDeadlines, l.storedMs, l.Id))
	}
	if l.revoked {
		st.ks.leases--
		a.batch.Delete(st.row(tableLeases, l.Id))
		return
	}
	var flags int64
	if l.Limited {
		flags = leaseLimited
	}
	if !listed {
		flags |= leaseUnlisted
	} else if moved {
		a.setRow(st.row(tableDeadlines, l.DeadlineMs, l.Id), l.TtlMs)
	}
	numbers := []int64{l.TtlMs, l.DeadlineMs, l.KeyCount, l.Bytes, flags}
	if flags == 0 {
		numbers = numbers[:4]
	}
	a.setRow(st.row(tableLeases, l.Id), numbers...)
}

// renewAll lets every lease begin a full TTL.
func (a *leaseApplier) renewAll() error {
	leases, err := queryLeases(a.newest(), &a.st, &kvpb.LeaseQuery{})
	for _, l := range leases {
		held := &heldLease{Lease: l, storedMs: l.DeadlineMs}
		l.DeadlineMs = a.expiry(l.TtlMs)
		a.writeLease(held)
	}
	return err
}
