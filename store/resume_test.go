package store

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quorate-db/quorate/internal/staging"
	"github.com/quorate-db/quorate/internal/testing/pinned"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/store/engine"
)

// smallDisk reports a size at which staged tables are as small as they get.
type smallDisk struct{ *engine.MemFS }

func (smallDisk) GetDiskUsage(string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{AvailBytes: 64 << 20, TotalBytes: 64 << 20}, nil
}

var errInterrupted = errors.New("interrupted")

// largeReplica returns a replica whose image fills some tables. Its keys have several versions each.
func largeReplica(t *testing.T, db *DB) (*Replica, *logWriter) {
	r, l, random := mustReplica(t, db), newLog(), rand.NewChaCha8([32]byte{})
	mustApply(t, r, l.startTerm())
	for i := range 300 {
		value := make([]byte, 8<<10)
		_, _ = random.Read(value)
		op := put(fmt.Sprint("k", i%41), string(value))
		op.TtlMs = int64(i%2) * 60_000
		c := write(then(op, del(fmt.Sprint("k", i%7))))
		c.Request = &kvpb.RequestID{Hi: 1, Lo: uint64(i + 1), IssuedMs: epochMs, Fingerprint: 3}
		mustApply(t, r, l.entry(c))
	}
	return r, l
}

// restOf returns what the replica's image has beyond the checkpoint on a disk.
func restOf(t *testing.T, r *Replica, fs engine.FS) []byte {
	t.Helper()
	im, err := r.Image()
	if err != nil {
		t.Fatal(err)
	}
	defer mustClose(t, im)
	c, _ := staging.In(fs, "store").Load(testShard)
	var b bytes.Buffer
	if _, err := im.WriteTo(&staging.Continuation{Writer: &b, Position: c.Position}); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

func stagePart(t *testing.T, r *Replica, part []byte) {
	t.Helper()
	if _, err := r.Stage(io.MultiReader(bytes.NewReader(part), failing{errInterrupted})); !errors.Is(err, errInterrupted) {
		t.Fatal(err)
	}
}

// The transfer is interrupted again and again, and the receiver restarts or loses power each time. Two
// replicas take turns to send.
func TestImageArrivesInParts(t *testing.T) {
	first, second := mustOpen(t, engine.NewMemFS()), mustOpen(t, engine.NewMemFS())
	defer mustClose(t, first)
	defer mustClose(t, second)
	from, _ := largeReplica(t, first)
	senders := []*Replica{from, mustReplica(t, second)}
	if err := restore(senders[1], bytes.NewReader(mustImage(t, from))); err != nil {
		t.Fatal(err)
	}
	const part = 900 << 10
	fs := smallDisk{engine.NewCrashableMemFS()}
	for round := 0; ; round++ {
		db, rest := mustOpen(t, fs), restOf(t, senders[round%2], fs)
		r := mustReplica(t, db)
		if round > 10 {
			t.Fatalf("%d bytes are still left", len(rest))
		}
		if len(rest) > part {
			stagePart(t, r, rest[:part])
			if round%2 == 1 {
				fs = smallDisk{fs.CrashClone(engine.CrashCloneCfg{})}
			}
			mustClose(t, db)
			continue
		}
		defer mustClose(t, db)
		if err := restore(r, bytes.NewReader(rest)); err != nil || round < 2 {
			t.Fatalf("round %d: %v", round, err)
		}
		if mustDigest(t, r) != mustDigest(t, from) || r.Stats().Requests != from.Stats().Requests {
			t.Error("the replicas differ")
		}
		mustBeEmpty(t, fs, "store/staging")
		return
	}
}

func TestPartialImageIsDiscarded(t *testing.T) {
	for name, next := range map[string]func(t *testing.T, fs engine.FS, from, to *Replica, l *logWriter){
		"another image arrives": func(t *testing.T, fs engine.FS, from, to *Replica, l *logWriter) {
			mustApply(t, from, l.entry(write(then(put("c", "later")))))
			if err := restore(to, bytes.NewReader(restOf(t, from, fs))); err != nil || mustDigest(t, to) != mustDigest(t, from) {
				t.Errorf("not restored: %v", err)
			}
		},
		"the rest is damaged": func(t *testing.T, fs engine.FS, from, to *Replica, _ *logWriter) {
			rest := restOf(t, from, fs)
			rest[len(rest)/2]++
			if _, err := to.Stage(bytes.NewReader(rest)); !errors.Is(err, ErrImageCorrupt) {
				t.Error(err)
			}
			if _, err := to.Stage(bytes.NewReader(rest)); !errors.Is(err, errCannotContinue) {
				t.Errorf("without the beginning: %v", err)
			}
		},
		"the replica is dropped": func(t *testing.T, fs engine.FS, _, to *Replica, _ *logWriter) {
			for _, dropped := range []bool{false, true} {
				_, err := NewReclaimer(to.db).Reclaim(context.Background(), false)
				if _, kept := staging.In(fs, "store").Load(testShard); errors.Join(err, to.db.DropReplica(testShard)) != nil || kept == dropped {
					t.Errorf("dropped %t, kept %t, %v", dropped, kept, err)
				}
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			fs := smallDisk{engine.NewMemFS()}
			source, target := mustOpen(t, engine.NewMemFS()), mustOpen(t, fs)
			defer mustClose(t, source)
			defer mustClose(t, target)
			from, l := largeReplica(t, source)
			to := mustReplica(t, target)
			stagePart(t, to, mustImage(t, from)[:1<<20])
			next(t, fs, from, to, l)
			mustBeEmpty(t, fs, "store/staging")
		})
	}
}

// A transfer may stop at any record of any table.
func TestWalkContinuesAfterEachRecord(t *testing.T) {
	db := mustOpen(t, engine.NewMemFS())
	defer mustClose(t, db)
	r, _ := largeReplica(t, db)
	if err := db.Flush(); err != nil {
		t.Fatal(err)
	}
	snap, st := db.eng.NewSnapshot(), r.current.Load()
	defer mustClose(t, snap)
	var all [][]byte
	if err := walk(snap, &st.layout, func(local, _ []byte) error { all = append(all, bytes.Clone(local)); return nil }); err != nil {
		t.Fatal(err)
	}
	for i, after := range all[:len(all)-1] {
		err := walkAfter(snap, &st.layout, after, func(local, _ []byte) error {
			if !bytes.Equal(local, all[i+1]) {
				t.Fatalf("%q follows %q, want %q", local, after, all[i+1])
			}
			return errInterrupted
		})
		if !errors.Is(err, errInterrupted) {
			t.Fatalf("after %q: %v", after, err)
		}
	}
}

func TestCheckpointIsPinned(t *testing.T) {
	fs := smallDisk{engine.NewMemFS()}
	source, target := mustOpen(t, engine.NewMemFS()), mustOpen(t, fs)
	defer mustClose(t, source)
	defer mustClose(t, target)
	from, _ := largeReplica(t, source)
	stagePart(t, mustReplica(t, target), mustImage(t, from)[:1<<20])
	f, err := fs.Open("store/staging/shard-7.checkpoint")
	if err != nil {
		t.Fatal(err)
	}
	data, err := io.ReadAll(f)
	if err := closeWith(f, err); err != nil {
		t.Fatal(err)
	}
	pinned.Bytes(t, "checkpoint", int(data[0]), data)
}
