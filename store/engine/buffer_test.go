package engine

import (
	"encoding/binary"
	"errors"
	"log/slog"
	"math/rand/v2"
	"testing"

	"github.com/quorate-db/quorate/internal/testing/faultfs"
)

// TestLargeValuesNeedFewFileOperations: neither a flush nor the lookup of new keys touches the disk once
// for each value.
func TestLargeValuesNeedFewFileOperations(t *testing.T) {
	const values = 500
	count := faultfs.NewCounter()
	e, err := OpenPebble(Options{FS: faultfs.Wrap(NewMemFS(), count), Dir: "db", StagingDir: "staging", Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = e.Close() })
	key := func(i uint64) []byte { return binary.BigEndian.AppendUint64(nil, i) }
	random, value, b := rand.NewChaCha8([32]byte{}), make([]byte, 4<<10), e.NewBatch(false)
	for i := range uint64(values) {
		_, _ = random.Read(value)
		b.Set(key(2*i), value)
	}
	if err := errors.Join(b.Commit(), b.Close(), e.(Compactor).Compact(t.Context(), key(0), key(2*values))); err != nil {
		t.Fatal(err)
	}
	if n := count.Count(faultfs.OpWrite); n > values/4 {
		t.Errorf("%d writes for %d values", n, values)
	}

	it, err := e.NewIter(nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer it.Close()
	before := count.Count(faultfs.OpReadAt)
	for i := range uint64(values) {
		if it.SeekPrefixGE(key(2*i + 1)) {
			t.Fatalf("found %x", it.Key())
		}
	}
	if n := count.Count(faultfs.OpReadAt) - before; n > values/4 {
		t.Errorf("%d reads for %d keys that do not exist", n, values)
	}
}
