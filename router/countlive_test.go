package router

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// TestCountLive: only a command with a condition on a range gets the field, and with it format 3.
func TestCountLive(t *testing.T) {
	for kind, want := range map[kvpb.GuardKind]bool{kvpb.GuardKind_GUARD_UNCHANGED: true, kvpb.GuardKind_GUARD_EXISTS: false} {
		txn := &kvpb.Txn{Guards: []*kvpb.Guard{{Kind: kind, Key: []byte("a"), EndKey: []byte("b")}}}
		c, err := newCommand([]*kvpb.Txn{txn}, requestID{hi: 1, lo: 2, issuedMs: 3}, nil)
		if err != nil {
			t.Fatal(err)
		}
		c.encode(1) // an attempt before the level rose
		c.countLive()
		var got kvpb.Command
		if err := proto.Unmarshal(c.encode(1), &got); err != nil || got.CountLive != want || c.format == kv.EntryFormat3 != want || got.Request.GetLo() != 2 {
			t.Errorf("%v: format %d, %v, %v", kind, c.format, &got, err)
		}
	}
}
