package server

import (
	"log/slog"
	"testing"

	"github.com/quorate-db/quorate/raftnode/raftlog"
	"github.com/quorate-db/quorate/store"
	"github.com/quorate-db/quorate/store/engine"
)

// TestEveryMemoryOpens: Pebble refuses a memtable of 4 GiB, which an eighth of 32 GiB is.
func TestEveryMemoryOpens(t *testing.T) {
	for _, memory := range []int64{MemoryMin, MemoryDefault, 32 << 30, 1 << 40} {
		for _, disk := range []int64{0, 20 << 20, 1 << 40} {
			s, fs := shareMemory(memory, disk), engine.NewMemFS()
			if sum := s.logMemtable + s.logEntries + s.logBlocks + s.storeCache; sum > memory || s.storeCache < memory/2 {
				t.Errorf("%d bytes with a disk of %d: %+v", memory, disk, s)
			}
			log, err := raftlog.OpenShared(fs, "log", raftlog.Options{MemTableBytes: s.logMemtable, EntryCacheBytes: s.logEntries, BlockCacheBytes: s.logBlocks})
			if err != nil {
				t.Fatal(err)
			}
			db, err := store.Open(store.Options{
				Dir: "store", FS: fs, Logger: slog.New(slog.DiscardHandler), CacheBytes: s.storeCache, MemtableBytes: uint64(s.storeMemtable),
			})
			if err != nil {
				t.Fatal(err)
			}
			if err1, err2 := log.Close(), db.Close(); err1 != nil || err2 != nil {
				t.Fatal(err1, err2)
			}
		}
	}
}
