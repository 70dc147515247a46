package store

import (
	"strings"
	"testing"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/store/engine"
)

func TestScanWithoutAnEndReachesTheGreatestKey(t *testing.T) {
	db, l, greatest := mustOpen(t, engine.NewMemFS()), newLog(), strings.Repeat("\xff", kv.KeyBytesMax)
	defer mustClose(t, db)
	r, err := db.OpenReplica(testShard, &kvpb.ShardDescriptor{Shard: uint64(testShard), Generation: 1})
	if err != nil {
		t.Fatal(err)
	}
	mustApply(t, r, l.startTerm(), l.entry(write(then(put("a", "v"), put(greatest, "v")))))
	for end, want := range map[string]int{"": 2, greatest: 1} {
		for _, reverse := range []bool{false, true} {
			if got := r.Read(&kvpb.ReadRequest{Scan: &kvpb.Scan{End: []byte(end), Reverse: reverse}}).Items; len(got) != want {
				t.Errorf("an end of %d bytes, reverse %t: %d items, want %d", len(end), reverse, len(got), want)
			}
		}
	}
}
