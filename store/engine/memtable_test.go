package engine

import (
	"encoding/binary"
	"log/slog"
	"testing"
)

// TestSmallRecordsKeepMemtablesSmall writes enough for Pebble to grow its memtable to 32 MiB.
func TestSmallRecordsKeepMemtablesSmall(t *testing.T) {
	const memtable = 64 << 20
	e, err := OpenPebble(Options{FS: NewMemFS(), Dir: "db", StagingDir: "staging", MemtableBytes: memtable, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = e.Close() })
	value := make([]byte, 40)
	for i := range uint64(400) {
		b := e.NewBatch(false)
		for j := range uint64(1000) {
			b.Set(binary.BigEndian.AppendUint64(nil, i*1000+j), value)
		}
		if err1, err2 := b.Commit(), b.Close(); err1 != nil || err2 != nil {
			t.Fatal(err1, err2)
		}
	}
	// After a flush there is one memtable, whatever the speed of earlier flushes.
	if err := e.Flush(); err != nil {
		t.Fatal(err)
	}
	if got := e.Metrics().MemtableBytes; got > memtable/8 {
		t.Errorf("the memtable has %d MiB, want at most %d", got>>20, memtable/8>>20)
	}
}
