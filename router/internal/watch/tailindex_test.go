package watch

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// TestTailIndex compares the index with looking at each tail.
func TestTailIndex(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	random := func() []byte {
		key := make([]byte, rng.IntN(4))
		for i := range key {
			key[i] = []byte{0, 'a', 'b', 0xff}[rng.IntN(4)]
		}
		return key
	}
	var index tailIndex
	var all []waitingTail
	taken := 0
	for range 20_000 {
		s := kv.Span{Start: random(), End: random()}
		switch rng.IntN(3) {
		case 0:
			s.End = kv.PrefixEnd(s.Start)
		case 1:
			s.End = append(bytes.Clone(s.Start), 0)
		}
		if len(s.End) == 0 || bytes.Compare(s.Start, s.End) < 0 {
			w := waitingTail{tail: &kvpb.Tail{Start: s.Start, End: s.End}, until: time.Unix(rng.Int64N(5), 0)}
			index.add(w)
			all = append(all, w)
		}
		key := random()
		concerned := func(w waitingTail) bool {
			return bytes.Compare(key, w.tail.Start) >= 0 && (len(w.tail.End) == 0 || bytes.Compare(key, w.tail.End) < 0)
		}
		took := index.takeKey(key)
		if rng.IntN(20) == 0 {
			due := func(w waitingTail) bool { return w.until.Unix() == 0 }
			took = append(took, index.take(func(w *waitingTail) bool { return due(*w) })...)
			before := concerned
			concerned = func(w waitingTail) bool { return before(w) || due(w) }
		}
		for _, w := range took {
			if !concerned(w) {
				t.Fatalf("%q concerns %q to %q", key, w.tail.Start, w.tail.End)
			}
		}
		left := slices.DeleteFunc(all, concerned)
		if taken += len(took); index.count != len(left) || len(took) != len(all)-len(left) {
			t.Fatalf("%d of %d tails were taken out for %q, want %d", len(took), len(all), key, len(all)-len(left))
		}
		all = left
	}
	if taken < 1000 {
		t.Errorf("only %d tails were taken", taken)
	}
}

// BenchmarkTailIndex has a node's limit of watches, each of a prefix, and a change of one of them.
func BenchmarkTailIndex(b *testing.B) {
	var index tailIndex
	for i := range kv.WatchesInFlightMax {
		start := fmt.Appendf(nil, "user/%d/", i)
		index.add(waitingTail{tail: &kvpb.Tail{Start: start, End: kv.PrefixEnd(start)}})
	}
	for b.Loop() {
		for _, w := range index.takeKey([]byte("user/17/name")) {
			index.add(w)
		}
	}
}
