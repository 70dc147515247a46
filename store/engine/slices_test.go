package engine

import (
	"bytes"
	"encoding/binary"
	"log/slog"
	"math/rand/v2"
	"testing"
)

// Pebble requires that all keys, also bounds, are ordered by prefix and then by suffix.
func TestSlicesEndAtWellFormedKeys(t *testing.T) {
	split := func(k []byte) int { // from the end, as the store does
		if n := len(k) - 8; n > 0 && k[n-1] == '|' {
			return n
		}
		return len(k)
	}
	e, err := OpenPebble(Options{FS: NewMemFS(), Dir: "db", StagingDir: "staging", Split: split, Logger: slog.New(slog.DiscardHandler)})
	check(t, err)
	defer mustClose(t, e)
	prefix, random, value := []byte("key|"), rand.NewChaCha8([32]byte{}), make([]byte, sliceBytes/16)
	for version := range uint64(20) {
		b := e.NewBatch(false)
		_, _ = random.Read(value)
		b.Set(binary.BigEndian.AppendUint64(bytes.Clone(prefix), version<<8|0xff), value)
		check(t, b.Commit())
		mustClose(t, b)
	}
	check(t, e.Flush())
	bounds, err := e.(*pebbleEngine).slices([]byte("a"), []byte("z"))
	if err != nil || len(bounds) != 3 || !bytes.Equal(bounds[1][:split(bounds[1])], prefix) {
		t.Errorf("bounds %q: %v", bounds, err)
	}
}
