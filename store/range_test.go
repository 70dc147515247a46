package store

import (
	"fmt"
	"testing"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/store/engine"
)

// TestDeletedKeysInARangeCondition: with CountLive they do not count towards the limit, but a deletion
// still is a change. Without it the result stays what older releases compute.
func TestDeletedKeysInARangeCondition(t *testing.T) {
	db, err := Open(Options{Dir: "store", FS: engine.NewMemFS(), Logger: quiet()})
	if err != nil {
		t.Fatal(err)
	}
	defer mustClose(t, db)
	r, log := mustReplica(t, db), newLog()
	mustApply(t, r, log.startTerm())
	each := func(op func(key string) *kvpb.Op) kv.Version {
		for i := 0; i <= rangeKeysMax; i += kv.OpsMax {
			txn := then()
			for j := range kv.OpsMax {
				txn.Then = append(txn.Then, op(fmt.Sprint("q/", i+j)))
			}
			mustApply(t, r, log.entry(write(txn)))
		}
		return log.last
	}
	check := func(since kv.Version, countLive bool, want kvpb.Status) {
		t.Helper()
		txn := then(put("out", "v"))
		txn.Guards = []*kvpb.Guard{{Kind: kvpb.GuardKind_GUARD_UNCHANGED, Key: []byte("q/"), EndKey: []byte("q0"), Versions: []uint64{uint64(since)}}}
		c := write(txn)
		c.CountLive = countLive
		if got := decodeResult(t, mustApply(t, r, log.entry(c))[0].Results[0]).Txns[0]; got.Status != want {
			t.Errorf("with CountLive %t: %v, want %v", countLive, got, want)
		}
	}
	written := each(func(key string) *kvpb.Op { return put(key, "v") })
	check(written, true, kvpb.Status_STATUS_BAD_COMMAND)
	deleted := each(del)
	check(deleted, false, kvpb.Status_STATUS_BAD_COMMAND)
	check(deleted, true, kvpb.Status_STATUS_OK)
	check(written, true, kvpb.Status_STATUS_CONDITION_FAILED)
}
