package raftlog

import (
	"bytes"
	"errors"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"

	"github.com/quorate-db/quorate/internal/testing/faultfs"
	"github.com/quorate-db/quorate/kv"
)

var segmentReads = faultfs.Kinds(faultfs.OpReadAt).And(faultfs.PathGlob("segment-*"))

// flip changes a byte of a file in place, as a disk would under a running store.
func flip(t *testing.T, fs vfs.FS, name string, at int) {
	t.Helper()
	flipped := readFile(t, fs, "logs/"+name)[at] ^ 1
	f, err := fs.OpenReadWrite("logs/"+name, vfs.WriteCategoryUnspecified)
	must(t, err)
	_, err = f.WriteAt([]byte{flipped}, int64(at))
	must(t, errors.Join(err, f.Close()))
}

// idleAndBusy returns a store in which a checkpoint is about to move the 50 entries of shard 2 to a table.
func idleAndBusy(t *testing.T, fs vfs.FS, opts Options) (*sharedNode, *twin) {
	opts.SegmentBytes = 1 << 20
	n, w := &sharedNode{fs: fs, opts: opts}, newTwin()
	n.open(t)
	must(t, n.db.UseSegments())
	must(t, n.db.PutRecord(Record{ID: kv.ServerID{Node: 1, Shard: 2, Incarnation: 1}, Payload: []byte("payload")}))
	idle, busy := n.store(t, 2), n.store(t, 3)
	for index := uint64(1); index <= 50; index++ {
		logs := []*raft.Log{{Index: index, Term: 1, Data: bytes.Repeat([]byte{'A' + byte(index)}, 1000)}}
		must(t, idle.StoreLogs(logs))
		w.store(logs)
	}
	w.values["CurrentTerm"] = []byte("seven")
	must(t, idle.Set([]byte("CurrentTerm"), w.values["CurrentTerm"]))
	must(t, busy.StoreLog(&raft.Log{Index: 1, Term: 1, Data: make([]byte, 1<<20)}))
	must(t, busy.DeleteRange(1, 1))
	return n, w
}

// spoilTabled runs the checkpoint of idleAndBusy, and flips a bit of an entry in the table.
func spoilTabled(t *testing.T, n *sharedNode, index byte) {
	must(t, n.db.Reclaim(t.Context(), 0))
	must(t, n.db.db.Flush())
	synctest.Wait()
	names, err := n.fs.List("logs")
	must(t, err)
	for _, name := range names {
		if at := bytes.Index(readFile(t, n.fs, "logs/"+name), bytes.Repeat([]byte{'A' + index}, 100)); at >= 0 && strings.HasSuffix(name, ".sst") {
			flip(t, n.fs, name, at)
			return
		}
	}
	t.Fatalf("no table among %q has the entry", names)
}

func verify(t *testing.T, n *sharedNode) []error {
	t.Helper()
	damage, err := n.db.Verify(t.Context(), func(int) error { return nil })
	must(t, err)
	return damage
}

// A checkpoint that cannot read an entry keeps the segment. It gives the entry up only if the error lasts.
func TestCheckpointDuringReadErrors(t *testing.T) {
	for _, lasts := range []time.Duration{unreadablePatience / 2, unreadablePatience} {
		synctest.Test(t, func(t *testing.T) {
			errs := faultfs.NewSwitch(segmentReads.And(func(op faultfs.Op) bool { return op.Offset < 200 }))
			n, w := idleAndBusy(t, faultfs.Wrap(vfs.NewMem(), errs), Options{EntryCacheBytes: 1})
			errs.Fail(syscall.EIO, 0, -1)
			wantCode(t, n.db.Reclaim(t.Context(), 0), kv.CodeCorrupt)
			time.Sleep(lasts)
			err := n.db.Reclaim(t.Context(), 0)
			errs.Heal()
			must(t, n.db.Reclaim(t.Context(), 0))
			n.reopen(t)
			if lasts == unreadablePatience {
				must(t, err)
				wantCode(t, n.store(t, 2).GetLog(1, new(raft.Log)), kv.CodeCorrupt)
				must(t, n.store(t, 2).DeleteRange(1, 1))
				w.delete(1, 1)
			}
			w.check(t, n.store(t, 2))
			n.close(t)
		})
	}
}

// A bad block after the last frame does not keep the store from opening. One that may hide a frame does.
func TestBadBlockInTheUnusedTail(t *testing.T) {
	r := newRot(t, layoutSegments)
	for number := 1; number <= 3; number++ {
		name := segmentName(number)
		ends := frameEnds(readFile(t, r.disk, "logs/"+name))
		end := ends[len(ends)-1]
		for bad, opens := range map[int]bool{end + 100: true, end: number < 3, end - 1: false, ends[len(ends)-2] + 1: false} {
			synctest.Test(t, func(t *testing.T) {
				errs := faultfs.NewSwitch(segmentReads.And(func(op faultfs.Op) bool {
					return strings.HasSuffix(op.Path, name) && op.Offset <= int64(bad) && int64(bad) < op.Offset+op.Bytes
				}))
				errs.Fail(syscall.EIO, 0, -1)
				disk := r.damaged(t, name, func(data []byte) []byte { return append(data, make([]byte, 1000)...) })
				missing, wrong, err := r.read(faultfs.Wrap(disk, errs))
				if missing > 0 || wrong != nil || (err == nil) != opens {
					t.Errorf("byte %d of %s, which ends at %d: %d entries missing, %v, %v", bad, name, end, missing, wrong, err)
				}
			})
		}
	}
}

// Compactions fail at a bad block even if its entries are deleted. The tables must not pile up behind it.
func TestBadBlockAmongDeletedEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, w := idleAndBusy(t, vfs.NewMem(), Options{})
		spoilTabled(t, n, 25)
		n.reopen(t)
		must(t, n.store(t, 2).DeleteRange(1, 49))
		w.delete(1, 49)
		busy := n.store(t, 3)
		for index := uint64(1); index <= 250; index++ {
			must(t, busy.SetUint64([]byte("CurrentTerm"), index))
			must(t, busy.StoreLogs(entries(index, 1, 1)))
			must(t, busy.DeleteRange(1, index-1))
			must(t, n.db.Reclaim(t.Context(), 0))
			time.Sleep(time.Second)
		}
		if layers := n.db.Stats().ReadAmp; layers > 64 {
			t.Errorf("the tables have %d layers", layers)
		}
		n.reopen(t)
		if damage := verify(t, n); len(damage) > 0 {
			t.Errorf("damage is left: %v", damage)
		}
		w.check(t, n.store(t, 2))
		if term, err := n.store(t, 3).GetUint64([]byte("CurrentTerm")); term != 250 || len(n.db.Records()) != 1 {
			t.Errorf("term %d, %v; records %v", term, err, n.db.Records())
		}
		n.close(t)
	})
}

// Verify finds damage that the cache hides, and leaves a store that opens with all its entries.
func TestVerifyRepairsFromTheCache(t *testing.T) {
	inSegment := func(at func(ends []int) int) func(*testing.T, *sharedNode) {
		return func(t *testing.T, n *sharedNode) {
			flip(t, n.fs, segmentName(1), at(frameEnds(readFile(t, n.fs, "logs/"+segmentName(1)))))
		}
	}
	for name, spoil := range map[string]func(*testing.T, *sharedNode){
		"header":    inSegment(func(ends []int) int { return ends[40] + 9 }),
		"entry":     inSegment(func(ends []int) int { return ends[40] + 500 }),
		"directory": inSegment(func(ends []int) int { return ends[40] - 1 }),
		"table":     func(t *testing.T, n *sharedNode) { spoilTabled(t, n, 40) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n, w := idleAndBusy(t, vfs.NewMem(), Options{})
				spoil(t, n)
				if first, second := verify(t, n), verify(t, n); len(first) != 1 || len(second) > 0 {
					t.Errorf("the first check finds %v, the second %v", first, second)
				}
				n.reopen(t)
				w.check(t, n.store(t, 2))
				n.close(t)
			})
		})
	}
}

// Without the cache, the entries of a bad block are lost, and no others.
func TestVerifyKeepsLostEntriesDamaged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, w := idleAndBusy(t, vfs.NewMem(), Options{})
		spoilTabled(t, n, 10)
		n.reopen(t)
		if damage := verify(t, n); len(damage) != 1 {
			t.Errorf("the check finds %v", damage)
		}
		n.reopen(t)
		s, lost := n.store(t, 2), 0
		for index, want := range w.logs {
			var got raft.Log
			if err := s.GetLog(index, &got); err != nil {
				wantCode(t, err, kv.CodeCorrupt)
				lost++
			} else if !sameLog(&got, &want) {
				t.Errorf("entry %d is %s", index, brief(&got))
			}
		}
		if lost == 0 || lost > 5 {
			t.Errorf("%d entries are lost", lost)
		}
		n.close(t)
	})
}

func TestVerifyReadsTheManifest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, _ := idleAndBusy(t, vfs.NewMem(), Options{})
		if damage := verify(t, n); len(damage) > 0 {
			t.Errorf("a whole store: %v", damage)
		}
		names, err := n.fs.List("logs")
		must(t, err)
		for _, name := range names {
			if strings.HasPrefix(name, "MANIFEST") {
				flip(t, n.fs, name, 10)
			}
		}
		if damage := verify(t, n); len(damage) != 1 || !strings.Contains(damage[0].Error(), "MANIFEST") {
			t.Errorf("the check finds %v", damage)
		}
		n.close(t)
	})
}
