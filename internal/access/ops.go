package access

import (
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// AppendTxn appends the operations of a transaction: what its conditions look at, and
// both of its branches, whichever will run.
func AppendTxn(ops []Op, txn *kvpb.Txn) []Op {
	for g := range kv.GuardsOf(txn) {
		ops = append(ops, opOfGuard(g))
	}
	for o := range kv.OpsOf(txn) {
		if o.GetRead() {
			ops = append(ops, Op{Act: Read, Ranged: len(o.EndKey) > 0, Key: o.Key, End: o.EndKey})
		}
		// These reach no key themselves. The operations inside an OP_TXN follow it.
		if kind := o.GetKind(); kind != kvpb.OpKind_OP_TXN && kind != kvpb.OpKind_OP_READABLE {
			op := opOf(o)
			// The shard compares the keys of the lease with those that the caller may write.
			op.Any = len(txn.Writable) > 0 && kind >= kvpb.OpKind_OP_GRANT && kind <= kvpb.OpKind_OP_REVOKE
			ops = append(ops, op)
		}
	}
	return ops
}

// opOfGuard returns what a condition reads.
func opOfGuard(g *kvpb.Guard) Op {
	switch g.GetKind() {
	case kvpb.GuardKind_GUARD_EXISTS, kvpb.GuardKind_GUARD_ABSENT, kvpb.GuardKind_GUARD_VERSION_EQ, kvpb.GuardKind_GUARD_VERSION_NE,
		kvpb.GuardKind_GUARD_VALUE_EQ, kvpb.GuardKind_GUARD_AT_LEAST, kvpb.GuardKind_GUARD_AT_MOST:
		return Op{Act: Read, Key: g.Key}
	case kvpb.GuardKind_GUARD_COMPARE:
		return Op{Act: Read, Ranged: len(g.EndKey) > 0, Key: g.Key, End: g.EndKey}
	case kvpb.GuardKind_GUARD_UNCHANGED:
		return Op{Act: Read, Ranged: true, Key: g.Key, End: g.EndKey}
	default:
		return Op{Act: Unlisted}
	}
}

// opOf returns what an operation does.
func opOf(o *kvpb.Op) Op {
	switch o.GetKind() {
	case kvpb.OpKind_OP_GET:
		return Op{Act: Read, Key: o.Key}
	case kvpb.OpKind_OP_PUT, kvpb.OpKind_OP_DELETE, kvpb.OpKind_OP_ADD, kvpb.OpKind_OP_TOUCH, kvpb.OpKind_OP_LOAD:
		return Op{Act: Write, Key: o.Key}
	case kvpb.OpKind_OP_GRANT, kvpb.OpKind_OP_RENEW, kvpb.OpKind_OP_REVOKE, kvpb.OpKind_OP_COMPACT:
		return Op{Act: Write, Ranged: true, Key: o.Key, End: kv.PrefixEnd(o.Key)} // the key is the keyspace's prefix
	case kvpb.OpKind_OP_DELETE_RANGE:
		return Op{Act: Write, Ranged: true, Key: o.Key, End: o.EndKey}
	default:
		return Op{Act: Unlisted}
	}
}
