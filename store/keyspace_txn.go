package store

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/store/engine"
)

var errSeveralShards = refusalf(kvpb.Reason_REASON_SEVERAL_SHARDS, "a transaction that writes in a keyspace cannot name keys outside of it")

// accepts returns why the shard does not evaluate a transaction at all, nil if it does.
func (a *txnApplier) accepts(t *kvpb.Txn) *refusal {
	st := &a.st
	needs := kv.NeedsKeyspace(t)
	if !needs && !st.isKeyspace() {
		return nil
	}
	if no := st.checkName(t.Keyspace); no != nil {
		return no
	}
	loads, others, writes := false, false, false
	for op := range kv.OpsOf(t) {
		loads, others = loads || op.Kind == kvpb.OpKind_OP_LOAD, others || op.Kind != kvpb.OpKind_OP_LOAD
		writes = writes || kv.WritesKeys(op.Kind) && kv.ShardSpan(st.desc).Overlaps(spanOf(op))
	}
	switch {
	case writes && (len(a.txn.list) > 0 || len(a.txn.ranges) > 0): // the overlay begins with keys of other shards (K3)
		return errSeveralShards
	case loads && (others || st.stage() != kvpb.KeyspaceStage_STAGE_LOADING):
		return refusalf(kvpb.Reason_REASON_NOT_OPEN, "keys are loaded only into a keyspace that is loading, and without other operations")
	case !loads && (needs || writes):
		return st.checkKeyspace("")
	}
	return nil
}

// spanOf returns the keys that an operation may change. A revocation may change any in its keyspace.
func spanOf(op *kvpb.Op) kv.Span {
	switch op.Kind {
	case kvpb.OpKind_OP_DELETE_RANGE:
		return kv.Span{Start: op.Key, End: op.EndKey}
	case kvpb.OpKind_OP_REVOKE:
		return kv.Span{Start: op.Key, End: kv.PrefixEnd(op.Key)}
	default:
		return kv.Span{Start: op.Key, End: keyAfter(op.Key)}
	}
}

// lockedInKeyspace returns a lock on a key that a transaction may change, nil if there is none. Locks in a
// keyspace only read (K3), so they hold up nothing else. Entries before kv.EntryFormat4 wait for more.
func (a *lockApplier) lockedInKeyspace(t *kvpb.Txn) (lock *kvpb.Attempt, err error) {
	for op := range kv.OpsOf(t) {
		if op.Kind == kvpb.OpKind_OP_REVOKE {
			lock, err = a.lockOnLease(op.Lease)
		} else if kv.WritesKeys(op.Kind) {
			lock, err = a.lockIn(op.Key, spanOf(op).End, nil)
		}
		if lock != nil || err != nil {
			break
		}
	}
	return lock, err
}

// A command returns at most readBytesMax of what its operations read, because every replica reads it and
// remembers it with the request. Each key that is looked at costs readKeyBytes, even a deleted one.
const (
	readBytesMax = 64 << 10
	readKeyBytes = 256
)

// readSmall evaluates Op.Read. It leaves out.Read nil if there is too much to read.
func (a *txnApplier) readSmall(op *kvpb.Op, out *kvpb.OpResult, left *budget) error {
	keys := [][]byte{op.Key}
	if len(op.EndKey) > 0 {
		keys = nil
		for _, p := range a.st.piecesIn(op.Key, op.EndKey) {
			err := a.records.eachKey(&p, op.Key, op.EndKey, func(it engine.Iterator) (bool, error) {
				key, _, parsed := parseDataKey(nil, it.Key())
				if !parsed {
					return false, errChecksum
				}
				keys, left.read = append(keys, key), left.read+readKeyBytes
				return left.read <= readBytesMax, nil
			})
			if err != nil || left.read > readBytesMax {
				return err
			}
		}
		keys = slices.CompactFunc(a.records.withPending(keys, op.Key, op.EndKey), bytes.Equal)
	}
	found := &kvpb.Items{}
	for _, key := range keys {
		t, err := a.records.touch(key)
		if err != nil {
			return err
		}
		if !t.now.exists() {
			continue
		}
		if left.read += len(key) + t.now.valueLen; left.read > readBytesMax {
			return nil
		}
		item, err := a.records.item(t)
		if err != nil {
			return err
		}
		found.Items = append(found.Items, item)
	}
	out.Read = found
	return nil
}

// choose evaluates the guards of the transactions inside a branch, before any operation runs.
func (a *txnApplier) choose(ops []*kvpb.Op, v kv.Version) error {
	for _, op := range ops {
		if op.Txn == nil {
			continue
		}
		failed, _, err := a.guards(op.Txn.Guards, v)
		if err != nil {
			return err
		}
		if a.txn.held == nil {
			a.txn.held = map[*kvpb.Op]bool{}
		}
		a.txn.held[op] = failed < 0
		if err := a.choose(a.branchOf(op), v); err != nil {
			return err
		}
	}
	return nil
}

func (a *txnApplier) branchOf(op *kvpb.Op) []*kvpb.Op {
	if a.txn.held[op] {
		return op.Txn.Then
	}
	return op.Txn.Otherwise
}

// compare evaluates GUARD_COMPARE. t is the guard's key.
func (a *txnApplier) compare(g *kvpb.Guard, t *touched) (bool, error) {
	if len(g.EndKey) == 0 {
		return a.compareKey(g, t)
	}
	var keys [][]byte
	var err error
	if bytes.Compare(g.Key, g.EndKey) < 0 {
		keys, err = a.records.liveKeys(g.Key, g.EndKey, kv.ComparedKeysMax+1)
	}
	switch a.txn.compared += len(keys); {
	case err != nil:
		return false, err
	case len(keys) > kv.ComparedKeysMax || a.txn.compared > kv.RevisionKeysMax:
		return false, refusalf(kvpb.Reason_REASON_TOO_LARGE, "a compared range has at most %d keys, and all of a transaction %d", kv.ComparedKeysMax, kv.RevisionKeysMax)
	case len(keys) == 0:
		return a.compareKey(g, &touched{})
	}
	for _, key := range keys {
		h, err := a.records.head(key)
		if err != nil {
			return false, err
		}
		if holds, err := a.compareKey(g, &touched{key: key, base: h, now: *h}); !holds || err != nil {
			return false, err
		}
	}
	return true, nil
}

func (a *txnApplier) compareKey(g *kvpb.Guard, t *touched) (bool, error) {
	var order int
	switch r := t.now.revisions(); g.Target {
	case kvpb.CompareTarget_TARGET_WRITES:
		order = cmp.Compare(r.writes, g.Bound)
	case kvpb.CompareTarget_TARGET_CREATE_REVISION:
		order = cmp.Compare(r.created, g.Bound)
	case kvpb.CompareTarget_TARGET_REVISION:
		order = cmp.Compare(r.revision, g.Bound)
	case kvpb.CompareTarget_TARGET_LEASE:
		order = cmp.Compare(r.lease, g.Bound)
	default:
		if !t.now.exists() {
			return false, nil
		}
		rec, err := a.records.record(t)
		if err != nil {
			return false, err
		}
		order = bytes.Compare(rec.value, g.Value)
	}
	switch g.Relation {
	case kvpb.CompareRelation_RELATION_EQUAL:
		return order == 0, nil
	case kvpb.CompareRelation_RELATION_NOT_EQUAL:
		return order != 0, nil
	case kvpb.CompareRelation_RELATION_LESS:
		return order < 0, nil
	default:
		return order > 0, nil
	}
}

// keyspaceOp evaluates an operation that is about no single key.
func (a *txnApplier) keyspaceOp(op *kvpb.Op, v kv.Version, out *kvpb.OpResult, left *budget) (err error) {
	switch op.Kind {
	case kvpb.OpKind_OP_TXN:
		out.Succeeded = a.txn.held[op]
		out.Ops, err = a.run(a.branchOf(op), v, left)
		return err
	case kvpb.OpKind_OP_READABLE:
		if no := a.st.readable(op.Revision); no != nil && op.Revision != 0 {
			return no
		}
	case kvpb.OpKind_OP_COMPACT:
		if no := a.st.readable(op.Revision); no != nil {
			return no
		}
		if op.Revision == a.st.ks.compacted && op.Revision != 0 {
			return refusalf(kvpb.Reason_REASON_COMPACTED, "revisions below %d were compacted already", op.Revision)
		}
		a.txn.compact = max(a.txn.compact, op.Revision)
	default:
		return a.leases.leaseOp(op, out)
	}
	return nil
}

// store makes a key exist for OP_PUT, OP_ADD or OP_LOAD, with the expiry that out has. In a keyspace,
// it gives the key its revisions, its lease or the default TTL.
func (a *txnApplier) store(op *kvpb.Op, t *touched, v kv.Version, out *kvpb.OpResult, contentType string, value []byte) error {
	if !a.st.isKeyspace() || t.elsewhere != nil {
		a.records.put(t, v, out.ExpiresMs, contentType, value)
		return nil
	}
	if (op.KeepValue || op.KeepLease) && !t.now.exists() {
		if op.Lease != 0 { // like etcd, report a missing lease first
			if _, err := a.revisionsFor(op, t); err != nil {
				return err
			}
		}
		return refusalf(kvpb.Reason_REASON_KEY_NOT_FOUND, "the key does not exist, so it has no value or lease to keep")
	}
	if op.KeepValue {
		rec, err := a.records.record(t)
		if err != nil {
			return err
		}
		contentType, value = string(rec.contentType), rec.value
	}
	r, err := a.revisionsFor(op, t)
	switch {
	case err != nil:
		return err
	case r.lease != 0 && op.TtlMs != 0:
		return errKeyLeased
	case r.lease != 0:
		out.ExpiresMs = 0
	case out.ExpiresMs == 0 && op.Loaded == nil && !(t.now.exists() && t.now.revisions().lease == 0 && (op.KeepExpiry || op.Kind == kvpb.OpKind_OP_ADD)):
		out.ExpiresMs = a.expiry(a.st.desc.Keyspace.DefaultTtlMs)
	}
	a.records.putRevised(t, v, out.ExpiresMs, contentType, value, r)
	return nil
}

var errKeyLeased = refusalf(kvpb.Reason_REASON_KEY_LEASED, "the key has a lease, so it cannot have a time to live: renew the lease")

// revisionsFor returns the revisions and the lease that an operation gives a key.
func (a *txnApplier) revisionsFor(op *kvpb.Op, t *touched) (*revised, error) {
	next, base := a.st.ks.revision+1, t.base.revisions()
	r := &revised{revision: next, created: cmp.Or(base.created, next), writes: base.writes + 1}
	if l := op.Loaded; l != nil {
		r.revision, r.created, r.writes = l.Revision, l.CreateRevision, l.Writes
	}
	if op.Lease == 0 {
		if now := t.now.revisions(); op.KeepLease || op.Kind == kvpb.OpKind_OP_ADD {
			r.lease, r.leaseTTLMs = now.lease, now.leaseTTLMs
		}
		return r, nil
	}
	l, err := a.leases.lease(op.Lease)
	if l == nil && err == nil {
		if op.Loaded == nil {
			return nil, errNoLease(op.Lease)
		}
		l, err = a.leases.grant(op.Lease, op.Loaded.LeaseTtlMs)
	}
	if err == nil && l.Limited {
		err = a.leases.mayUse(l.Lease)
	}
	if err != nil {
		return nil, err
	}
	r.lease, r.leaseTTLMs = l.Id, l.TtlMs
	return r, nil
}

// load evaluates OP_LOAD.
func (a *txnApplier) load(op *kvpb.Op, t *touched, v kv.Version, out *kvpb.OpResult) error {
	t.loaded = max(t.loaded, op.Revision, op.Loaded.Revision)
	if op.Loaded.Deleted {
		t.remove()
		return nil
	}
	out.ExpiresMs = a.expiry(op.TtlMs)
	return a.store(op, t, v, out, op.ContentType, op.Value)
}

// settle checks a keyspace's limits against what a transaction has done. If they hold, it writes what
// the transaction changes beside keys; commitTxn must follow.
func (a *txnApplier) settle() error {
	st := &a.st
	if !st.isKeyspace() {
		return nil
	}
	var keys, size, growth int64
	for _, t := range a.txn.list {
		if t.revises() {
			keys, size = keys+1, size+int64(len(t.key)+t.now.valueLen)
			growth += t.now.liveBytes(t.key) - t.base.liveBytes(t.key)
		}
	}
	if keys > kv.RevisionKeysMax || size > kv.RevisionBytesMax {
		return errRevisionBig
	}
	if k := st.desc.Keyspace; growth > 0 && st.ks.liveBytes+growth > k.QuotaBytes {
		return refusalf(kvpb.Reason_REASON_QUOTA, "keyspace %q would exceed its quota of %d bytes: delete keys, or raise the quota", k.Name, k.QuotaBytes)
	}
	if err := a.leases.countAttached(); err != nil {
		return err
	}
	a.leases.writeLeases()
	st.ks.compacted = max(st.ks.compacted, a.txn.compact)
	return nil
}

var errRevisionBig = refusalf(kvpb.Reason_REASON_TOO_LARGE, "one revision changes at most %d keys of %d bytes together: delete smaller ranges",
	kv.RevisionKeysMax, kv.RevisionBytesMax)
