package store

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// What a replica remembers of earlier counts gives the numbers of a scan, at any revision.
func TestCountsAgreeWithScans(t *testing.T) {
	s, rng := newPlain(t), rand.New(rand.NewPCG(1, 2))
	s.rules(&kvpb.Keyspace{Name: "k", Stage: kvpb.KeyspaceStage_STAGE_OPEN, QuotaBytes: kv.QuotaBytesDefault})
	key := func() string { return fmt.Sprintf("k/%03d", rng.IntN(1000)) }
	remembered := 0
	for round := range 150 {
		var ops []*kvpb.Op
		for range 20 {
			ops = append(ops, put(key(), "v"), put(key(), "w"), del(key()))
		}
		s.do(0, ops[:1+rng.IntN(len(ops))]...)
		if crowded := key(); round%25 == 10 { // one block outgrows its size, and others become empty
			ops = []*kvpb.Op{{Kind: kvpb.OpKind_OP_DELETE_RANGE, Key: []byte(key()), EndKey: []byte("k0")}}
			for i := range blockGrowth * blockKeys {
				ops = append(ops, put(fmt.Sprint(crowded, "/", i), "v"))
			}
			s.do(0, ops...)
		}
		if s.pass(time.Second); round%20 == 0 {
			s.sweepAll(SweepPolicy{History: time.Duration(1+rng.IntN(20)) * time.Second})
		}
		for range 4 {
			has := s.status()
			at := max(1, has.CompactedRevision, has.Revision-rng.Int64N(2)*rng.Int64N(30))
			start, end := []byte(key()), []byte([]string{key(), "k0"}[rng.IntN(2)])
			want := s.read(&kvpb.ReadRequest{AtRevision: at, Scan: &kvpb.Scan{Start: start, End: end, Limit: kv.ScanItemsMax, KeysOnly: true}}).Items
			remembered += len(s.r.counted.Load().within(kv.Span{Start: start, End: end}))
			if got := s.read(&kvpb.ReadRequest{AtRevision: at, Count: &kvpb.Count{Start: start, End: end}}).Count; got != int64(len(want)) {
				t.Fatalf("round %d: [%s, %s) at revision %d of %d: counted %d, want %d", round, start, end, at, has.Revision, got, len(want))
			}
		}
	}
	if remembered < 500 {
		t.Errorf("only %d blocks were used again", remembered)
	}
}
