package engine

import "sync"

// memtableRecordsMax is the number of small records after which a large memtable is flushed, even if
// it has room. They fill about 4 MiB, and Pebble does not enlarge a memtable that is flushed while
// less than half full. So only large values, which save compactions with it, use all the memory of
// Options.MemtableBytes.
const memtableRecordsMax = 27_000

// recentWrites counts what was committed lately. The zero value is ready.
type recentWrites struct {
	mu             sync.Mutex
	records, bytes int
}

// add counts a batch, and reports whether memtableRecordsMax small records have come together.
func (w *recentWrites) add(records, bytes int) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.records, w.bytes = w.records+records, w.bytes+bytes
	many, large := w.records >= memtableRecordsMax, w.bytes >= memtableBytesDefault
	if many || large {
		w.records, w.bytes = 0, 0
	}
	return many && !large
}

// wrote is called after a commit. It starts a flush after many small records.
func (e *pebbleEngine) wrote(records, bytes int) {
	if e.opts.MemTableSize > memtableBytesDefault && e.recent.add(records, bytes) && !e.pace.flushFails() {
		_, _ = e.db.AsyncFlush() // only an early start: the memtable is flushed when it is full, too
	}
}
