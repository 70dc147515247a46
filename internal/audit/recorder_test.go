package audit

import (
	"errors"
	"path/filepath"
	"testing"
)

func TestStalledFileHoldsUpNoCaller(t *testing.T) {
	t.Parallel()
	opts := Options{Path: filepath.Join(t.TempDir(), "audit.log")}
	log, err := Open(opts)
	if err != nil {
		t.Fatal(err)
	}
	r := StartRecorder(log)
	const entries = queuedMax + 10
	log.mu.Lock() // as a write that hangs does
	for range entries {
		if err := r.Record(Entry{Status: 200}); !errors.Is(err, errStalled) {
			t.Fatalf("an entry: %v", err)
		}
	}
	if _, err := log.Newest(t.Context(), Query{Limit: 1}); !errors.Is(err, errStalled) {
		t.Errorf("a query: %v", err)
	}
	unlogged := log.unlogged.Load()
	log.mu.Unlock()
	err = r.Close()
	if errors.Is(err, errStalled) { // a slow machine
		err = <-r.ended
	}
	if err != nil || unlogged == 0 || log.seq+unlogged != entries || log.unlogged.Load() != 0 || log.stalled.Load() {
		t.Errorf("%d lines and %d unlogged of %d entries, stalled: %t, %v", log.seq, unlogged, entries, log.stalled.Load(), err)
	}
}
