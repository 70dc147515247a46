package kv

import (
	"iter"

	"github.com/quorate-db/quorate/kv/kvpb"
)

// GuardsOf returns every condition of a transaction, in order, and then those of the transactions
// inside it. Code that asks what a transaction may touch uses GuardsOf and OpsOf, so only they know how
// a transaction is built. Neither allocates.
func GuardsOf(txn *kvpb.Txn) iter.Seq[*kvpb.Guard] {
	return func(yield func(*kvpb.Guard) bool) { eachGuard(txn, yield) }
}

func eachGuard(txn *kvpb.Txn, yield func(*kvpb.Guard) bool) bool {
	for _, g := range txn.GetGuards() {
		if !yield(g) {
			return false
		}
	}
	for _, branch := range branches(txn) {
		for _, op := range branch {
			if op.GetTxn() != nil && !eachGuard(op.Txn, yield) {
				return false
			}
		}
	}
	return true
}

// OpsOf returns every operation that a transaction may run: those of Then, then those of Otherwise. An
// OP_TXN is followed by the operations inside it.
func OpsOf(txn *kvpb.Txn) iter.Seq[*kvpb.Op] {
	return func(yield func(*kvpb.Op) bool) { eachOp(txn, yield) }
}

func eachOp(txn *kvpb.Txn, yield func(*kvpb.Op) bool) bool {
	for _, branch := range branches(txn) {
		for _, op := range branch {
			if !yield(op) || op.GetTxn() != nil && !eachOp(op.Txn, yield) {
				return false
			}
		}
	}
	return true
}

func branches(txn *kvpb.Txn) [2][]*kvpb.Op { return [...][]*kvpb.Op{txn.GetThen(), txn.GetOtherwise()} }
