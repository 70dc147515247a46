package kv

import (
	"github.com/quorate-db/quorate/kv/kvpb"
)

// ReadsValue reports whether the effect or the answer of an operation depends on the key's value. A
// transaction over several shards then reads the value when it locks the key.
func ReadsValue(kind kvpb.OpKind) bool {
	return kind == kvpb.OpKind_OP_GET || kind == kvpb.OpKind_OP_ADD
}

// AddsData reports whether a transaction may write a value. One that does not is accepted on a full
// disk.
func AddsData(txn *kvpb.Txn) bool {
	for op := range OpsOf(txn) {
		switch op.Kind {
		case kvpb.OpKind_OP_GET, kvpb.OpKind_OP_DELETE, kvpb.OpKind_OP_DELETE_RANGE, kvpb.OpKind_OP_TOUCH:
		case kvpb.OpKind_OP_TXN, kvpb.OpKind_OP_RENEW, kvpb.OpKind_OP_REVOKE, kvpb.OpKind_OP_COMPACT, kvpb.OpKind_OP_READABLE:
		default:
			return true
		}
	}
	return false
}

// KeepsExpiry reports whether an operation of a transaction has KeepExpiry.
func KeepsExpiry(txn *kvpb.Txn) bool {
	for op := range OpsOf(txn) {
		if op.GetKeepExpiry() {
			return true
		}
	}
	return false
}

// WritesKeys reports whether an operation of a kind may itself change a key.
func WritesKeys(kind kvpb.OpKind) bool {
	switch kind {
	case kvpb.OpKind_OP_GET, kvpb.OpKind_OP_TXN, kvpb.OpKind_OP_GRANT, kvpb.OpKind_OP_RENEW, kvpb.OpKind_OP_COMPACT, kvpb.OpKind_OP_READABLE:
		return false
	default:
		return true
	}
}
