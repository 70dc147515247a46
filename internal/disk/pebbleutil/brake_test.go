package pebbleutil

import (
	"errors"
	"log/slog"
	"testing"
)

// TestFlushBesideFailingCompactions: a compaction needs more room than a flush. While it
// fails, flushes go on, and also those that have nothing to write count as successes.
func TestFlushBesideFailingCompactions(t *testing.T) {
	b := NewBrake(slog.New(slog.DiscardHandler), "")
	noRoom, nothing := errors.New("no room"), errors.New("nothing to write")
	for range 3 {
		b.compactionEnded(noRoom)
		b.fail(noRoom)
	}
	if b.FlushFails() || b.delay(false) == 0 || b.delay(true) > 0 {
		t.Fatalf("after failed compactions: flush fails %t, delay %s", b.FlushFails(), b.delay(false))
	}
	for i := range 3 {
		failure := b.NextFlushFailure()
		b.flushEnded(noRoom)
		b.fail(noRoom)
		if !b.FlushFails() || b.flushes != i+1 {
			t.Fatalf("%d failures in a row, want %d", b.flushes, i+1)
		}
		select {
		case <-failure:
		default:
			t.Fatal("a failed flush wakes nobody")
		}
	}
	b.flushEnded(nothing)
	b.compactionEnded(nil)
	if b.FlushFails() || b.delay(false) > 0 {
		t.Fatalf("after successes: flush fails %t, delay %s", b.FlushFails(), b.delay(false))
	}
}

// The Raft log compacts only while work does not fail, so a flush must clear a failed compaction.
func TestWorkFailsUntilAnyWorkSucceeds(t *testing.T) {
	b := NewBrake(slog.New(slog.DiscardHandler), "")
	noRoom := errors.New("no room")
	b.compactionEnded(noRoom)
	b.fail(noRoom)
	if !b.WorkFails() {
		t.Error("a failed compaction is not reported")
	}
	b.flushEnded(nil)
	if b.WorkFails() {
		t.Error("the failure is still reported after a flush")
	}
}
