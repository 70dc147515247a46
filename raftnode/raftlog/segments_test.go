package raftlog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"

	"github.com/quorate-db/quorate/internal/testing/faultfs"
	"github.com/quorate-db/quorate/kv"
)

func segmentName(number int) string { return fmt.Sprintf(segmentPattern, number) }

// frameEnds returns where the frames of a segment end.
func frameEnds(data []byte) (ends []int) {
	for at := 0; ; {
		f, ok := readFrame(data[at:], binary.LittleEndian.Uint64(data))
		if !ok {
			return ends
		}
		at += f.bytes()
		ends = append(ends, at)
	}
}

// TestFlippedBitsInSegments: a flipped bit is an error of the entry or of the store. Only in the last
// frame can it be taken for a write that a crash cut off.
func TestFlippedBitsInSegments(t *testing.T) {
	r := newRot(t, layoutSegments)
	rng := rand.New(rand.NewPCG(5, 5))
	opened, total := 0, flips(t, 400)
	for range total {
		number := 1 + rng.IntN(3)
		name := segmentName(number)
		ends := frameEnds(readFile(t, r.disk, "logs/"+name))
		bit := rng.IntN(ends[len(ends)-1] * 8)
		disk := r.damaged(t, name, func(data []byte) []byte {
			data[bit/8] ^= 1 << (bit % 8)
			return data
		})
		missing, wrong, err := r.read(disk)
		switch {
		case wrong != nil:
			t.Fatalf("bit %d of %s: %v", bit, name, wrong)
		case err != nil:
			wantCode(t, err, kv.CodeCorrupt)
		case missing > 0 || number < 3 || bit/8 < ends[len(ends)-2]:
			t.Fatalf("bit %d of %s was not noticed; %d entries of shard 2 are missing", bit, name, missing)
		}
		if db, err := OpenShared(disk, "logs", Options{}); err == nil {
			opened++
			must(t, db.Close())
		}
	}
	if opened < total/2 {
		t.Errorf("only %d of %d stores opened, although most bits belong to entries", opened, total)
	}
}

// TestLostSegments: only the newest segment can lose its end unnoticed.
func TestLostSegments(t *testing.T) {
	r := newRot(t, layoutSegments)
	for name, change := range map[string]func([]byte) []byte{
		"removed": func([]byte) []byte { return nil },
		"emptied": func([]byte) []byte { return []byte{} },
		"cut":     func(data []byte) []byte { return data[:frameEnds(data)[3]] },
	} {
		for number := 1; number <= 2; number++ {
			if _, _, err := r.read(r.damaged(t, segmentName(number), change)); kv.CodeOf(err) != kv.CodeCorrupt {
				t.Errorf("segment %d was %s: %v", number, name, err)
			}
		}
		if _, wrong, err := r.read(r.damaged(t, segmentName(3), change)); wrong != nil || err != nil {
			t.Errorf("the newest segment was %s: %v, %v", name, wrong, err)
		}
	}
}

// rewriteFile changes a file of a closed store.
func rewriteFile(t *testing.T, fs vfs.FS, name string, change func([]byte) []byte) {
	data := change(readFile(t, fs, "logs/"+name))
	f, err := fs.Create("logs/"+name, vfs.WriteCategoryUnspecified)
	must(t, err)
	_, err = f.Write(data)
	must(t, errors.Join(err, f.Close()))
}

// TestCutSegmentAfterCheckpoint: the end of the newest segment is lost, with a deletion and a vote that
// Pebble knows already. The log has no hole then, and the vote stays.
func TestCutSegmentAfterCheckpoint(t *testing.T) {
	n := newSharedNode(t, Options{})
	s, w := n.store(t, 2), newTwin()
	must(t, s.StoreLogs(entries(1, 10, 1)))
	must(t, n.db.UseSegments())
	must(t, s.SetUint64([]byte("vote"), 1))
	must(t, s.StoreLogs(entries(11, 2, 1)))
	must(t, s.DeleteRange(1, 5))
	must(t, s.SetUint64([]byte("vote"), 2))
	must(t, n.db.Reclaim(t.Context(), 0))
	n.close(t)
	rewriteFile(t, n.fs, segmentName(1), func(data []byte) []byte { return data[:frameEnds(data)[1]+3] })

	w.store(entries(6, 7, 1))
	for vote := uint64(2); vote < 5; vote++ {
		n.open(t)
		s = n.store(t, 2)
		w.check(t, s)
		if got, err := s.GetUint64([]byte("vote")); got != vote || err != nil {
			t.Fatalf("the vote is %d (%v), want %d", got, err, vote)
		}
		must(t, s.SetUint64([]byte("vote"), vote+1))
		n.close(t)
	}
}

// TestDamagedSegmentIsRetired: damage that a read has met does not keep the store from opening again.
func TestDamagedSegmentIsRetired(t *testing.T) {
	n := newSharedNode(t, Options{EntryCacheBytes: 1})
	must(t, n.db.UseSegments())
	s, w := n.store(t, 2), newTwin()
	for i := range uint64(10) {
		must(t, s.StoreLogs(entries(i+1, 1, 1)))
	}
	// The first entry, and all between it and the second.
	end := frameEnds(readFile(t, n.fs, "logs/"+segmentName(1)))[0]
	f, err := n.fs.OpenReadWrite("logs/"+segmentName(1), vfs.WriteCategoryUnspecified)
	must(t, err)
	_, err = f.WriteAt(make([]byte, end), frameHeaderBytes)
	must(t, errors.Join(err, f.Close()))

	wantCode(t, s.GetLog(1, new(raft.Log)), kv.CodeCorrupt)
	must(t, n.db.Reclaim(t.Context(), 0))
	n.reopen(t)
	s = n.store(t, 2)
	wantCode(t, s.GetLog(1, new(raft.Log)), kv.CodeCorrupt)
	must(t, s.DeleteRange(1, 1))
	w.store(entries(2, 9, 1))
	w.check(t, s)
	n.close(t)
}

// TestEntriesAreWrittenOnce beside an idle replica, whose entry must not keep old segments alive.
func TestEntriesAreWrittenOnce(t *testing.T) {
	const segment, entry, count = 256 << 10, 32 << 10, 1000
	synctest.Test(t, func(t *testing.T) {
		var written, created atomic.Int64
		n := &sharedNode{opts: Options{SegmentBytes: segment}, fs: faultfs.Wrap(vfs.NewMem(), faultfs.InjectorFunc(func(op faultfs.Op) error {
			switch op.Kind {
			case faultfs.OpWrite, faultfs.OpWriteAt:
				written.Add(op.Bytes)
			case faultfs.OpOpenReadWrite:
				created.Add(1)
			}
			return nil
		}))}
		n.open(t)
		must(t, n.db.UseSegments())
		busy, idle := n.store(t, 2), newTwin()
		idle.store(entries(1, 3, 1))
		must(t, n.store(t, 3).StoreLogs(entries(1, 3, 1)))
		for i := uint64(1); i <= count; i++ {
			must(t, busy.StoreLog(&raft.Log{Index: i, Term: 1, Data: make([]byte, entry)}))
			if i%50 == 0 {
				must(t, busy.DeleteRange(0, i-4))
				must(t, n.db.Reclaim(t.Context(), 4*entry))
			}
		}
		if ratio := float64(written.Load()) / (entry * count); ratio > 1.15 || created.Load() > 12 {
			t.Errorf("each byte was written %.2f times, and %d segments were created", ratio, created.Load())
		}
		time.Sleep(spareKept)
		must(t, n.db.Reclaim(t.Context(), 4*entry))
		if files, err := listSegments(n.fs, "logs"); err != nil || len(files) > 2 {
			t.Errorf("segments that are left: %v, %v", files, err)
		}
		n.reopen(t)
		idle.check(t, n.store(t, 3))
		n.close(t)
	})
}

// TestReadsDuringCheckpoints: an entry can be read while it moves, and while its segment is overwritten.
func TestReadsDuringCheckpoints(t *testing.T) {
	n := newSharedNode(t, Options{EntryCacheBytes: 1, SegmentBytes: 1 << 10})
	must(t, n.db.UseSegments())
	slow, busy := n.store(t, 2), n.store(t, 3)
	var reader sync.WaitGroup
	var done atomic.Bool
	reader.Go(func() {
		for !done.Load() {
			last, _ := slow.LastIndex()
			for index := max(last, 4) - 3; index <= last; index++ {
				var got raft.Log
				if err := slow.GetLog(index, &got); err != nil || !sameLog(&got, entries(index, 1, 1)[0]) {
					t.Errorf("entry %d is %s: %v", index, brief(&got), err)
					return
				}
			}
		}
	})
	for i := range uint64(flips(t, 200)) {
		must(t, slow.StoreLogs(entries(i+1, 1, 1)))
		must(t, busy.StoreLogs(entries(1, 30, 1)))
		must(t, busy.DeleteRange(1, 30))
		must(t, n.db.Reclaim(t.Context(), 0))
	}
	done.Store(true)
	reader.Wait()
	n.close(t)
}
