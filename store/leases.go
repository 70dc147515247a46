package store

import (
	"bytes"
	"slices"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/kv/planted"
)

func decodeLease(key, content []byte) (*kvpb.Lease, error) {
	l := &kvpb.Lease{Id: numberOf(key, 0)}
	return l, readNumbers(content, &l.TtlMs, &l.DeadlineMs, &l.KeyCount, &l.Bytes)
}

// readLease returns nil if there is no such lease.
func readLease(src iterSource, s *state, id int64) (l *kvpb.Lease, err error) {
	err = eachRowOf(src, s, tableLeases, id, func(key, content []byte) (_ bool, err error) {
		l, err = decodeLease(key, content)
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
		l, err := decodeLease(key, content)
		if l.Id != q.After {
			out = append(out, l)
		}
		return q.Limit == 0 || len(out) < int(q.Limit), err
	})
	return out, err
}

// RevokeCommand returns the command that revokes leases which are due at nowMs, and whether any is. It
// uses one version for each of its transactions. sinceMs is the time since which holders have been able
// to renew without a break; a lease is spared for kv.LeaseSpared after it.
func (r *Replica) RevokeCommand(nowMs, sinceMs int64) (*kvpb.Command, bool) {
	if st := r.current.Load(); !st.isOpen() || st.ks.leases == 0 {
		return nil, false
	}
	c := &kvpb.Command{Kind: kvpb.CommandKind_COMMAND_WRITE}
	err := r.inView(func(v view) error {
		var due []int64
		err := eachRow(sameView{v.it}, v.state, tableDeadlines, nil, bigEndian(max(nowMs, 0)+1), func(key, content []byte) (bool, error) {
			var ttlMs int64
			err := readNumbers(content, &ttlMs)
			if nowMs-sinceMs >= kv.LeaseSpared(ttlMs).Milliseconds() || planted.On(planted.LeasesNotSpared) {
				due = append(due, numberOf(key, 1))
			}
			return len(due) < kv.OpsMax, err
		})
		for keys := int64(0); err == nil && len(due) > 0 && keys < sweepItemsMax; due = due[1:] {
			var l *kvpb.Lease
			l, err = readLease(sameView{v.it}, v.state, due[0])
			keys += l.GetKeyCount()
			op := &kvpb.Op{Kind: kvpb.OpKind_OP_REVOKE, Key: v.desc.Start, Lease: due[0], DueMs: nowMs}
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

// heldLease is a lease in a transaction.
type heldLease struct {
	*kvpb.Lease
	storedMs int64 // its deadline before the transaction, 0 if it is new
	revoked  bool
}

// lease returns a lease as the transaction has left it, nil if there is none.
func (a *applier) lease(id int64) (*heldLease, error) {
	if l := a.txn.leases[id]; l != nil {
		return l, nil
	}
	l, err := readLease(a.newest(), &a.st, id)
	if l == nil || err != nil {
		return nil, err
	}
	return a.hold(l, l.DeadlineMs), nil
}

func (a *applier) hold(l *kvpb.Lease, storedMs int64) *heldLease {
	if a.txn.leases == nil {
		a.txn.leases = map[int64]*heldLease{}
	}
	a.txn.leases[l.Id] = &heldLease{Lease: l, storedMs: storedMs}
	return a.txn.leases[l.Id]
}

func errNoLease(id int64) error {
	return because(kvpb.Reason_REASON_LEASE_NOT_FOUND, "there is no lease %d: it has expired or was revoked", id)
}

func (a *applier) grant(id, ttlMs int64) (*heldLease, error) {
	n := a.st.ks.leases
	for _, l := range a.txn.leases {
		if l.storedMs == 0 {
			n++
		}
	}
	if n >= kv.LeasesMax {
		return nil, because(kvpb.Reason_REASON_TOO_MANY_LEASES, "a keyspace has at most %d leases", kv.LeasesMax)
	}
	return a.hold(&kvpb.Lease{Id: id, TtlMs: ttlMs, DeadlineMs: a.expiry(ttlMs)}, 0), nil
}

// leaseOp evaluates OP_GRANT, OP_RENEW and OP_REVOKE.
func (a *applier) leaseOp(op *kvpb.Op, out *kvpb.OpResult) error {
	l, err := a.lease(op.Lease)
	switch {
	case err != nil:
		return err
	case op.Kind == kvpb.OpKind_OP_GRANT:
		if l != nil {
			return because(kvpb.Reason_REASON_LEASE_EXISTS, "lease %d exists already", op.Lease)
		}
		if l, err = a.grant(op.Lease, op.TtlMs); err == nil {
			out.Lease = l.Lease
		}
		return err
	case op.DueMs != 0 && (l == nil || l.DeadlineMs > op.DueMs):
		return nil
	case l == nil:
		return errNoLease(op.Lease)
	case op.Kind == kvpb.OpKind_OP_RENEW:
		l.DeadlineMs, out.Lease = a.expiry(l.TtlMs), l.Lease
		return nil
	}
	keys, err := attachedKeys(a.newest(), &a.st, l.Id)
	if err != nil {
		return err
	}
	for _, key := range keys {
		t, err := a.touch(key)
		if err != nil {
			return err
		}
		if t.now.revisions().lease != l.Id {
			return errChecksum // the index and the record do not agree
		}
		if !planted.On(planted.RevokeLeavesKeys) {
			t.remove()
		}
	}
	l.revoked, out.Found, out.Deleted = true, true, uint32(len(keys))
	return nil
}

// countAttached counts the keys that a transaction attaches and detaches.
func (a *applier) countAttached() error {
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
			return because(kvpb.Reason_REASON_TOO_LARGE, "a lease has at most %d keys of %d bytes together", kv.RevisionKeysMax, kv.RevisionBytesMax)
		}
	}
	return nil
}

// writeLeases writes the rows of a transaction's leases. Their order does not matter.
func (a *applier) writeLeases() {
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

func (a *applier) writeLease(l *heldLease) {
	st, moved := &a.st, l.storedMs != l.DeadlineMs
	if l.storedMs == 0 {
		st.ks.leases++
	} else if moved || l.revoked {
		a.batch.Delete(st.row(tableDeadlines, l.storedMs, l.Id))
	}
	if l.revoked {
		st.ks.leases--
		a.batch.Delete(st.row(tableLeases, l.Id))
		return
	}
	a.setRow(st.row(tableLeases, l.Id), l.TtlMs, l.DeadlineMs, l.KeyCount, l.Bytes)
	if moved {
		a.setRow(st.row(tableDeadlines, l.DeadlineMs, l.Id), l.TtlMs)
	}
}

// renewAll lets every lease begin a full TTL.
func (a *applier) renewAll() error {
	leases, err := queryLeases(a.newest(), &a.st, &kvpb.LeaseQuery{})
	for _, l := range leases {
		held := &heldLease{Lease: l, storedMs: l.DeadlineMs}
		l.DeadlineMs = a.expiry(l.TtlMs)
		a.writeLease(held)
	}
	return err
}
