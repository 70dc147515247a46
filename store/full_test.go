package store

import (
	"bytes"
	"errors"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/quorate-db/quorate/internal/testing/faultfs"
	"github.com/quorate-db/quorate/store/engine"
)

// newFullDisk returns a disk's switch: while it is on, there is no space for the engine's
// tables.
func newFullDisk() *faultfs.Switch {
	inEngine := func(op faultfs.Op) bool { return strings.Contains(op.Path, "engine") }
	return faultfs.NewSwitch(faultfs.PathSuffix(".sst").And(faultfs.Kinds(faultfs.OpCreate, faultfs.OpWrite)).And(inEngine))
}

// mustFlushAgain flushes until there is space, as every caller does after an error.
func mustFlushAgain(t *testing.T, db *DB) {
	t.Helper()
	var err error
	for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		if err = db.Flush(); err == nil {
			return
		}
	}
	t.Fatal("no flush succeeds although there is room: ", err)
}

// TestFreezeOnAFullDisk: a freeze that could not be written becomes visible when a later flush
// succeeds. Until then the merge waits, and the shard answers nothing.
func TestFreezeOnAFullDisk(t *testing.T) {
	s := newShaped(t)
	defer func() { mustClose(t, s.db) }()
	s.split()
	s.full.Fail(syscall.ENOSPC, 0, -1)
	ch := s.freeze()
	if index, _ := s.right.Frozen(); index != 0 || !s.db.FreezePending(childShard) {
		t.Fatalf("frozen at %d on a full disk, pending %t", index, s.db.FreezePending(childShard))
	}
	s.full.Heal()
	mustFlushAgain(t, s.db)
	if index, _ := s.right.Frozen(); index != ch.FrozenIndex || s.db.FreezePending(childShard) {
		t.Fatalf("frozen at %d with room again, want %d", index, ch.FrozenIndex)
	}
	s.ok(s.left, s.l, absorbKind, ch)
}

// TestInstallThenFullDisk: an image is installed, and the disk is full before it is flushed.
// After a crash the old state remains; without one the replica continues from the new state.
func TestInstallThenFullDisk(t *testing.T) {
	s := newScript(t, 100, 60)
	mem, full := engine.NewCrashableMemFS(), newFullDisk()
	db := mustOpen(t, faultfs.Wrap(mem, full))
	r := mustReplica(t, db)
	mustApply(t, r, s.entries[:20]...)
	if err := r.Flush(); err != nil {
		t.Fatal(err)
	}
	before := mustDigest(t, r)
	staged, err := r.Stage(bytes.NewReader(s.images[60]))
	if err != nil {
		t.Fatal(err)
	}
	full.Fail(syscall.ENOSPC, 0, -1)
	if err := closeWith(staged, staged.Install()); err != nil {
		t.Fatal(err)
	}
	if err := r.Flush(); err == nil {
		t.Fatal("flushed to a full disk")
	}
	crash := mustOpen(t, mem.CrashClone(engine.CrashCloneCfg{}))
	if old := mustReplica(t, crash); mustDigest(t, old) != before {
		t.Errorf("after a crash the state is at %d, want the old one", old.Applied().Index)
	}
	mustClose(t, crash)
	full.Heal()
	mustFlushAgain(t, db)
	mustApply(t, r, s.rest(60)...)
	last := mustDigest(t, r)
	mustClose(t, db)
	db = mustOpen(t, mem.CrashClone(engine.CrashCloneCfg{}))
	if got := mustDigest(t, mustReplica(t, db)); got != last {
		t.Error("the state is another one after a restart")
	}
	mustClose(t, db)
}

// TestDropOnAFullDisk: a replica is dropped while the disk is full, and again with room. Only then is
// it done, and no crash may bring the old state back.
func TestDropOnAFullDisk(t *testing.T) {
	s := newScript(t, 100, 60)
	mem, full := engine.NewCrashableMemFS(), newFullDisk()
	db := mustOpen(t, faultfs.Wrap(mem, full))
	defer func() { mustClose(t, db) }()
	r := mustReplica(t, db)
	mustApply(t, r, s.entries[:20]...)
	if err := r.Flush(); err != nil {
		t.Fatal(err)
	}
	full.Fail(syscall.ENOSPC, 0, -1)
	if err := db.DropReplica(testShard); err == nil {
		t.Fatal("dropped durably on a full disk")
	}
	if err := db.DropReplica(testShard); err == nil {
		t.Error("the second call did not notice that the first one was not durable")
	}
	full.Heal()
	for end := time.Now().Add(time.Minute); db.DropReplica(testShard) != nil; time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("no drop succeeds although there is room")
		}
	}
	crash := mustOpen(t, mem.CrashClone(engine.CrashCloneCfg{}))
	defer func() { mustClose(t, crash) }()
	if _, err := crash.ReplicaDescriptor(testShard); !errors.Is(err, ErrNoReplica) {
		t.Errorf("after a crash: %v, want ErrNoReplica", err)
	}
}
