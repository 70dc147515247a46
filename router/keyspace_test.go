package router

import (
	"testing"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// A release of level 3 must not get what it would apply differently, wherever that is in a command.
func TestFormatsOfKeyspaceTransactions(t *testing.T) {
	nested := func(depth int, op *kvpb.Op) *kvpb.Txn {
		txn := &kvpb.Txn{Otherwise: []*kvpb.Op{op}}
		for range depth {
			txn = &kvpb.Txn{Then: []*kvpb.Op{{Kind: kvpb.OpKind_OP_TXN, Txn: txn}}}
		}
		return txn
	}
	put := &kvpb.Op{Kind: kvpb.OpKind_OP_PUT, Lease: 1}
	for name, c := range map[string]struct {
		txn  *kvpb.Txn
		want uint32
	}{
		"nested as deep as at level 3": {nested(nestingLevel3, put), kv.EntryFormat3},
		"nested deeper":                {nested(nestingLevel3+1, put), kv.EntryFormat4},
		"a nested read":                {nested(2, &kvpb.Op{Kind: kvpb.OpKind_OP_PUT, Read: true}), kv.EntryFormat4},
		"a limited caller":             {&kvpb.Txn{Then: []*kvpb.Op{put}, Writable: []*kvpb.KeyRange{{}}}, kv.EntryFormat4},
	} {
		if got := formatOf(nested(0, put), c.txn); got != c.want {
			t.Errorf("%s: format %d, want %d", name, got, c.want)
		}
	}
}
