package store

import (
	"cmp"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/kv/kvpb"
)

// keyspaceTwin is an open keyspace, as simply as it can be said: a copy of all keys for each revision.
type keyspaceTwin struct {
	states    []twinKeys // by revision
	leases    map[int64]int64
	compacted int64
	quota     int64
}

// twinKeys holds items without their versions.
type twinKeys map[string]*kvpb.Item

func (k twinKeys) in(start, end []byte) (items []*kvpb.Item) {
	for _, key := range slices.Sorted(maps.Keys(k)) {
		if key == string(start) && end == nil || key >= string(start) && key < string(end) {
			items = append(items, k[key])
		}
	}
	return items
}

func (k twinKeys) bytes() (n int64) {
	for key, item := range k {
		n += int64(len(key) + len(item.Value))
	}
	return n
}

func (m *keyspaceTwin) revision() int64 { return int64(len(m.states) - 1) }
func (m *keyspaceTwin) now() twinKeys   { return m.states[m.revision()] }

func (m *keyspaceTwin) holds(g *kvpb.Guard) bool {
	items := m.now().in(g.Key, g.EndKey)
	if len(items) == 0 {
		if g.Target == kvpb.CompareTarget_TARGET_VALUE {
			return false
		}
		items = []*kvpb.Item{{}}
	}
	for _, it := range items {
		order := cmp.Compare([]int64{2: it.Writes, it.CreateRevision, it.Revision, it.Lease}[g.Target], g.Bound)
		if g.Target == kvpb.CompareTarget_TARGET_VALUE {
			order = cmp.Compare(string(it.Value), string(g.Value))
		}
		if ![]bool{1: order == 0, order != 0, order < 0, order > 0}[g.Relation] {
			return false
		}
	}
	return true
}

// path returns the operations that a transaction runs, and whether each transaction on the way succeeds.
func (m *keyspaceTwin) path(t *kvpb.Txn) (ops []*kvpb.Op, succeeded []bool) {
	held := !slices.ContainsFunc(t.Guards, func(g *kvpb.Guard) bool { return !m.holds(g) })
	branch := t.Otherwise
	if succeeded = []bool{held}; held {
		branch = t.Then
	}
	for _, op := range branch {
		if ops = append(ops, op); op.Txn != nil {
			inner, more := m.path(op.Txn)
			ops, succeeded = append(ops, inner...), append(succeeded, more...)
		}
	}
	return ops, succeeded
}

// apply runs operations whole or not at all.
func (m *keyspaceTwin) apply(ops []*kvpb.Op) kvpb.Reason {
	next := &keyspaceTwin{states: m.states, leases: maps.Clone(m.leases), compacted: m.compacted, quota: m.quota}
	keys := maps.Clone(m.now())
	for _, op := range ops {
		if reason := next.op(op, keys); reason != 0 {
			return reason
		}
	}
	if keys.bytes() > max(m.quota, m.now().bytes()) {
		return kvpb.Reason_REASON_QUOTA
	}
	if !maps.Equal(keys, m.now()) {
		next.states = append(next.states, keys)
	}
	*m = *next
	return 0
}

func (m *keyspaceTwin) op(op *kvpb.Op, keys twinKeys) kvpb.Reason {
	_, leased := m.leases[op.Lease]
	switch op.Kind {
	case kvpb.OpKind_OP_PUT:
		return m.put(op, keys)
	case kvpb.OpKind_OP_DELETE, kvpb.OpKind_OP_DELETE_RANGE:
		for _, item := range keys.in(op.Key, op.EndKey) {
			delete(keys, string(item.Key))
		}
	case kvpb.OpKind_OP_GRANT:
		if leased {
			return kvpb.Reason_REASON_LEASE_EXISTS
		}
		m.leases[op.Lease] = op.TtlMs
	case kvpb.OpKind_OP_RENEW, kvpb.OpKind_OP_REVOKE:
		if !leased {
			return kvpb.Reason_REASON_LEASE_NOT_FOUND
		}
		if op.Kind == kvpb.OpKind_OP_REVOKE {
			delete(m.leases, op.Lease)
			maps.DeleteFunc(keys, func(_ string, item *kvpb.Item) bool { return item.Lease == op.Lease })
		}
	case kvpb.OpKind_OP_COMPACT, kvpb.OpKind_OP_READABLE:
		compacts := op.Kind == kvpb.OpKind_OP_COMPACT
		switch {
		case op.Revision > m.revision():
			return kvpb.Reason_REASON_FUTURE_REVISION
		case op.Revision < m.compacted, compacts && op.Revision == m.compacted:
			return kvpb.Reason_REASON_COMPACTED
		case compacts:
			m.compacted = op.Revision
		}
	}
	return 0
}

func (m *keyspaceTwin) put(op *kvpb.Op, keys twinKeys) kvpb.Reason {
	old, base := keys[string(op.Key)], m.now()[string(op.Key)]
	if old == nil && (op.KeepValue || op.KeepLease) {
		return kvpb.Reason_REASON_KEY_NOT_FOUND
	}
	if op.Lease != 0 && m.leases[op.Lease] == 0 {
		return kvpb.Reason_REASON_LEASE_NOT_FOUND
	}
	item := &kvpb.Item{Key: op.Key, Value: op.Value, Lease: op.Lease, Revision: m.revision() + 1, Writes: base.GetWrites() + 1}
	item.CreateRevision = cmp.Or(base.GetCreateRevision(), item.Revision)
	if op.KeepValue {
		item.Value = old.Value
	}
	if op.KeepLease {
		item.Lease = old.Lease
	}
	item.LeaseTtlMs = m.leases[item.Lease]
	keys[string(op.Key)] = item
	return 0
}

// changes returns each change from a revision on, followed by what it replaced.
func (m *keyspaceTwin) changes(from int64) (out []*kvpb.Item) {
	for r := max(from, 2); r <= m.revision(); r++ {
		was, is := m.states[r-1], m.states[r]
		both := maps.Clone(was)
		maps.Copy(both, is)
		for _, key := range slices.Sorted(maps.Keys(both)) {
			if was[key] != is[key] {
				out = append(out, cmp.Or(is[key], &kvpb.Item{Key: []byte(key), Revision: r}), was[key])
			}
		}
	}
	return out
}

// sameItems compares items of a replica, apart from their versions, with those of the twin.
func sameItems(got, want []*kvpb.Item) bool {
	return slices.EqualFunc(got, want, func(g, w *kvpb.Item) bool {
		if g != nil {
			g.Version = 0
		}
		return proto.Equal(g, w)
	})
}
