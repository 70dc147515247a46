package store

import (
	"math/rand/v2"
	"testing"

	"github.com/quorate-db/quorate/kv"
)

// TestHeadCache compares the cache with a map. It may have forgotten a key, but never has an old
// state, and keeps nearly all keys as long as they fit.
func TestHeadCache(t *testing.T) {
	shares := uint64(headShares)
	if testing.Short() {
		shares = 1 // fewer keys then fill the cache
	}
	slots := shares * headSlotsMost
	for _, keys := range []uint64{100, slots / 4, 2 * slots} {
		c, twin := newHeadCache(), map[uint64]head{}
		random := rand.New(rand.NewPCG(keys, 1))
		name := func(key uint64) headPlace {
			at := c.place(dataKey(nil, key%3, []byte{byte(key), byte(key >> 8), byte(key >> 16)}, 0))
			at.lo = at.lo - at.lo%headShares + at.lo%shares
			return at
		}
		for v := range 2 * keys {
			key := random.Uint64N(keys)
			h := head{version: kv.Version(v + 1), expiresMs: int64(v % 5), valueLen: int(v % 7)}
			if v > keys/2 && v%3 == 0 {
				h.revised = &revised{revision: int64(v), lease: int64(key)}
			}
			c.put(name(key), &h)
			twin[key] = h
		}
		found := 0
		for key, want := range twin {
			var got head
			if !c.get(name(key), &got) {
				continue
			}
			found++
			if got.version != want.version || got.expiresMs != want.expiresMs || got.valueLen != want.valueLen || got.revisions() != want.revisions() {
				t.Fatalf("key %d: %+v, want %+v", key, got, want)
			}
		}
		if least := min(len(twin), int(slots)) * 9 / 10; found < least {
			t.Errorf("%d of %d keys are known, want %d", found, len(twin), least)
		}
	}
}
