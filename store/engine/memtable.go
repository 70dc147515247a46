package engine

import "sync"

const (
	// smallFlushBytes is after how many bytes of small records a large memtable is flushed, even if it
	// has room. Pebble does not enlarge a memtable that is flushed while less than half full, so it
	// stays at 4 MiB. Only large values, which save compactions with it, use all the memory of
	// Options.MemtableBytes.
	smallFlushBytes = 1800 << 10
	// smallRecordBytes is the average size up to which records count as small.
	smallRecordBytes = 300
	// recordOverheadBytes is about what a memtable adds to a record.
	recordOverheadBytes = 48
)

// recentWrites counts what was committed lately. The zero value is ready.
type recentWrites struct {
	mu             sync.Mutex
	records, bytes int
}

// add counts a batch, and reports whether smallFlushBytes of small records have come together.
func (w *recentWrites) add(records, bytes int) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.records, w.bytes = w.records+records, w.bytes+bytes
	if w.bytes+w.records*recordOverheadBytes < smallFlushBytes {
		return false
	}
	small := w.bytes <= w.records*smallRecordBytes
	w.records, w.bytes = 0, 0
	return small
}

// wrote is called after a commit. It starts a flush after many small records.
func (e *pebbleEngine) wrote(records, bytes int) {
	if e.opts.MemTableSize > memtableBytesDefault && e.recent.add(records, bytes) && !e.brake.FlushFails() {
		_, _ = e.db.AsyncFlush() // only an early start: the memtable is flushed when it is full, too
	}
}
