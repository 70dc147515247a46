package kv

import (
	"slices"
	"testing"

	"github.com/quorate-db/quorate/kv/kvpb"
)

func TestWalk(t *testing.T) {
	a, b, c, g, h := &kvpb.Op{}, &kvpb.Op{}, &kvpb.Op{}, &kvpb.Guard{}, &kvpb.Guard{}
	txn := &kvpb.Txn{Guards: []*kvpb.Guard{g, h}, Then: []*kvpb.Op{a, b}, Otherwise: []*kvpb.Op{c}}
	if got := slices.Collect(OpsOf(txn)); !slices.Equal(got, []*kvpb.Op{a, b, c}) {
		t.Errorf("operations: %v", got)
	}
	if got := slices.Collect(GuardsOf(txn)); !slices.Equal(got, txn.Guards) {
		t.Errorf("conditions: %v", got)
	}
	if parts, _ := SizeOf(nil); parts != 1 {
		t.Errorf("a missing transaction has %d parts", parts)
	}
	if !AddsData(txn) { // it leaves the walk at the first operation
		t.Error("an operation of an unknown kind adds no data")
	}
	if n := testing.AllocsPerRun(10, func() { SizeOf(txn) }); n != 0 {
		t.Errorf("a walk allocates %v times", n)
	}
}

func TestWalkEntersTransactions(t *testing.T) {
	g, put := &kvpb.Guard{Key: []byte("k"), Kind: kvpb.GuardKind_GUARD_EXISTS}, &kvpb.Op{Kind: kvpb.OpKind_OP_PUT, Key: []byte("k")}
	txn, ops := &kvpb.Txn{Guards: []*kvpb.Guard{g}, Then: []*kvpb.Op{put}}, []*kvpb.Op{put}
	for depth := 1; depth <= NestingMax+1; depth++ {
		op := &kvpb.Op{Kind: kvpb.OpKind_OP_TXN, Key: []byte("k"), Txn: txn}
		txn, ops = &kvpb.Txn{Otherwise: []*kvpb.Op{op}}, append([]*kvpb.Op{op}, ops...)
		if !slices.Equal(slices.Collect(OpsOf(txn)), ops) || !slices.Equal(slices.Collect(GuardsOf(txn)), []*kvpb.Guard{g}) || !AddsData(txn) {
			t.Errorf("the walk misses something at depth %d", depth)
		}
		if err := CheckTxns(txn); (err != nil) != (depth > NestingMax) {
			t.Errorf("depth %d: %v", depth, err)
		}
	}
}

// A new field that holds conditions or operations would escape authorization and routing.
func TestWalkKnowsEveryNestedMessage(t *testing.T) {
	var nested []string
	txn := (&kvpb.Txn{}).ProtoReflect().Descriptor().Fields()
	for i := range txn.Len() {
		field := txn.Get(i)
		if field.Message() == nil {
			continue
		}
		nested = append(nested, string(field.Name()))
		for j, inner := 0, field.Message().Fields(); j < inner.Len(); j++ {
			if inner.Get(j).Message() != nil {
				nested = append(nested, string(inner.Get(j).FullName()))
			}
		}
	}
	if want := []string{
		"guards", "then", "quorate.kv.Op.txn", "quorate.kv.Op.loaded", "otherwise", "quorate.kv.Op.txn", "quorate.kv.Op.loaded", "writable", // Loaded has only numbers
	}; !slices.Equal(nested, want) {
		t.Errorf("a transaction nests %v, but GuardsOf and OpsOf visit %v", nested, want)
	}
}
