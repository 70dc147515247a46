package store

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/store/engine"
)

// sweepAll collects all history.
func sweepAll(t *testing.T, r *Replica, log *logWriter) {
	t.Helper()
	mustApply(t, r, log.entry(write(then(del("no such key"))))) // the horizon stays below the last version
	for more := true; more; {
		sweep := &kvpb.Command{Kind: kvpb.CommandKind_COMMAND_SWEEP, Sweep: &kvpb.SweepArgs{RetainFromVersion: uint64(log.last)}}
		more = decodeResult(t, mustApply(t, r, log.entry(sweep))[0].Results[0]).More
	}
}

func noise(rng *rand.Rand, n int) string {
	b := make([]byte, n)
	for i := range b {
		b[i] = byte(rng.Uint32())
	}
	return string(b)
}

func mustMeasure(t *testing.T, c *Reclaimer) Usage {
	t.Helper()
	u, err := c.Measure(context.Background())
	if err != nil {
		t.Fatal(err)
	}
	return u
}

// reclaimAll runs a Reclaimer until it finds nothing to do, and returns the size of the files.
func reclaimAll(t *testing.T, c *Reclaimer) int64 {
	t.Helper()
	for range 5 {
		mustMeasure(t, c)
		time.Sleep(2 * sweepsEnded)
		mustMeasure(t, c)
		worked, err := c.Reclaim(context.Background(), true)
		if err != nil {
			t.Fatal(err)
		}
		if synctest.Wait(); !worked {
			return c.db.Metrics().DiskBytes
		}
	}
	t.Fatal("it does not stop compacting")
	return 0
}

// TestSpaceReturns: three of four keys are deleted and swept, and then nothing is written.
func TestSpaceReturns(t *testing.T) {
	const keys, valueBytes, keyBytes = 2000, 4 << 10, len("k0000")
	for name, tc := range map[string]struct {
		padding int // bytes of each value that compress
		reopen  bool
	}{"plain": {}, "compressible": {padding: 3 << 10}, "after a restart": {reopen: true}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				fs, rng := engine.NewMemFS(), rand.New(rand.NewPCG(1, 1))
				open := func() (*DB, *Replica, *Reclaimer) {
					db, err := Open(Options{Dir: "store", FS: fs, Logger: quiet()})
					if err != nil {
						t.Fatal(err)
					}
					return db, mustReplica(t, db), NewReclaimer(db)
				}
				db, r, c := open()
				defer func() { mustClose(t, db) }()
				log := newLog()
				mustApply(t, r, log.startTerm())
				for i := range keys {
					value := noise(rng, valueBytes-tc.padding) + strings.Repeat(" ", tc.padding)
					mustApply(t, r, log.entry(write(then(put(fmt.Sprintf("k%04d", i), value)))))
				}
				if err := db.Flush(); err != nil {
					t.Fatal(err)
				}
				full := reclaimAll(t, c)
				for i := range keys {
					if i%4 != 0 {
						mustApply(t, r, log.entry(write(then(del(fmt.Sprintf("k%04d", i))))))
					}
				}
				live := int64(keys / 4 * (keyBytes + valueBytes))
				for _, c := range []*Reclaimer{c, NewReclaimer(db)} { // by counting, and by reading the index
					if u := mustMeasure(t, c); u.Live != live || u.History != 3*live {
						t.Fatalf("after deleting: %+v, want %d live and three times that of history", u, live)
					}
				}
				sweepAll(t, r, log)
				digest := mustDigest(t, r)
				if tc.reopen {
					mustClose(t, db)
					db, r, c = open()
				}
				if u := mustMeasure(t, c); u.Live != live || u.History != 0 {
					t.Fatalf("after sweeping: %+v, want %d live and no history", u, live)
				}
				if left := reclaimAll(t, c); left > full/3 {
					t.Errorf("%d of %d bytes are left", left, full)
				}
				if u := mustMeasure(t, c); u.Reclaimable > wasteBytesMin || mustDigest(t, r) != digest {
					t.Errorf("afterwards: %+v, or the data has changed", u)
				}
			})
		})
	}
}

// TestIndexOfADepartedShard: the other half of a split has left the node. Its entries in the change
// index lie among those of the half that stays.
func TestIndexOfADepartedShard(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db := mustOpen(t, engine.NewMemFS())
		defer mustClose(t, db)
		r, log, rng := mustReplica(t, db), newLog(), rand.New(rand.NewPCG(1, 1))
		mustApply(t, r, log.startTerm())
		space := r.current.Load().pieces[0].space
		b := db.eng.NewBatch(false)
		for range 2000 {
			mustApply(t, r, log.entry(write(then(put("k", "v")))))
			b.Set(indexKey(nil, space, tableChanges, uint64(log.last), []byte("z"+noise(rng, 500))), nil)
		}
		if err := closeWith(b, b.Commit()); err != nil {
			t.Fatal(err)
		}
		sweepAll(t, r, log)
		mustApply(t, r, log.entry(write(then(put("k", "last")))))
		if err := db.Flush(); err != nil {
			t.Fatal(err)
		}
		digest := mustDigest(t, r)
		if left := reclaimAll(t, NewReclaimer(db)); left > 200<<10 || mustDigest(t, r) != digest {
			t.Errorf("%d bytes are left, or the data has changed", left)
		}
	})
}

// fillForImages writes keys of more bytes than one iterator of a walk reads.
func fillForImages(t *testing.T, r *Replica, log *logWriter) {
	rng := rand.New(rand.NewPCG(1, 1))
	for i := range 3 * walkBytes / (64 << 10) {
		mustApply(t, r, log.entry(write(then(put(fmt.Sprint("k", i), noise(rng, 64<<10))))))
	}
	check(t, r.db.Flush())
}

// TestSpaceOfADroppedReplica: it returns without a compaction, unless an image still needs the data.
func TestSpaceOfADroppedReplica(t *testing.T) {
	for _, withImage := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			db, twin := mustOpen(t, engine.NewMemFS()), mustOpen(t, engine.NewMemFS())
			defer mustClose(t, db)
			defer mustClose(t, twin)
			r, log := mustReplica(t, db), newLog()
			mustApply(t, r, log.startTerm())
			fillForImages(t, r, log)
			digest := mustDigest(t, r)
			im, err := r.Image()
			check(t, err)
			if !withImage {
				check(t, im.Close())
			}
			// An older snapshot keeps Pebble from removing the tables by itself.
			defer mustClose(t, db.eng.NewSnapshot())
			check(t, db.DropReplica(r.shard))
			if !withImage {
				if left, err := db.eng.RangeBytes([]byte{rootSpace}, []byte{rootSpace + 1}); left > walkBytes/4 || err != nil {
					t.Errorf("%d bytes are left, %v", left, err)
				}
				return
			}
			var sent bytes.Buffer
			_, err = im.WriteTo(&sent)
			check(t, closeWith(im, err))
			copied := mustReplica(t, twin)
			if check(t, restore(copied, &sent)); mustDigest(t, copied) != digest || copied.Stats().Keys != 3*walkBytes/(64<<10) {
				t.Error("the image has changed")
			}
		})
	}
}

// TestImageHoldsNoOldTables: tables that are compacted while an image is sent do not stay until its end.
func TestImageHoldsNoOldTables(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db := mustOpen(t, engine.NewMemFS())
		defer mustClose(t, db)
		r, log := mustReplica(t, db), newLog()
		mustApply(t, r, log.startTerm())
		fillForImages(t, r, log)
		fillForImages(t, r, log)
		im, err := r.image()
		check(t, err)
		defer mustClose(t, im)
		read, obsolete := 0, int64(0)
		check(t, walkPieces(im.snap, im.st.pieces, nil, func(_, value []byte) (err error) {
			if read == 0 {
				err = db.eng.(engine.Compactor).Compact(t.Context(), []byte{rootState}, []byte{rootSpace + 1})
			}
			synctest.Wait()
			read, obsolete = read+len(value), db.Metrics().ObsoleteBytes
			return err
		}))
		if read < 6*walkBytes || read > 6*walkBytes+32<<10 || obsolete > 0 {
			t.Errorf("%d bytes were read, and %d of old tables were held at the end", read, obsolete)
		}
	})
}

// TestHeadOfAQueue: reading the head takes few steps, however many items were taken before: while they
// are history, after they were swept, and when an urgent item is put in front of them.
func TestHeadOfAQueue(t *testing.T) {
	for _, reverse := range []bool{false, true} {
		db, err := Open(Options{Dir: "store", FS: engine.NewMemFS(), Logger: quiet()})
		if err != nil {
			t.Fatal(err)
		}
		r, log := mustReplica(t, db), newLog()
		mustApply(t, r, log.startTerm())
		key := func(i int) string {
			if reverse {
				i = 99999 - i
			}
			return fmt.Sprintf("queue/%05d", i)
		}
		apply := func(op *kvpb.Op) { mustApply(t, r, log.entry(write(then(op)))) }
		head := func(want string) (steps int) {
			t.Helper()
			v, err := r.view()
			if err != nil {
				t.Fatal(err)
			}
			defer mustClose(t, v.it)
			prefix := []byte("queue/")
			resp, err := v.read(&kvpb.ReadRequest{Scan: &kvpb.Scan{Start: prefix, End: kv.PrefixEnd(prefix), Limit: 1, Reverse: reverse}})
			if err != nil || len(resp.Items) != 1 || string(resp.Items[0].Key) != want {
				t.Fatalf("the head is %v, %v; want %s", resp.GetItems(), err, want)
			}
			return stepsOf(v.it)
		}
		const backlog, taken = 100, 3000
		for i := 1; i <= taken+backlog; i++ {
			apply(put(key(i), "v"))
		}
		for i := 1; i <= taken-backlog; i++ {
			apply(del(key(i)))
		}
		if steps := head(key(taken - backlog + 1)); steps < taken && !reverse {
			t.Fatalf("the first scan took only %d steps", steps)
		}
		for i := taken - backlog + 1; i <= taken; i++ {
			if steps := head(key(i)); steps > 20 {
				t.Fatalf("reverse %t: %d steps to item %d", reverse, steps, i)
			}
			apply(del(key(i)))
			switch i % 25 {
			case 0:
				apply(put(key(0), "urgent"))
				if steps := head(key(0)); steps > 20 {
					t.Fatalf("reverse %t: %d steps with an urgent item", reverse, steps)
				}
				apply(del(key(0)))
			case 10:
				head(key(i + 1))
				horizon := log.last + 1
				for range 10 {
					mustApply(t, r, log.entry(&kvpb.Command{Kind: kvpb.CommandKind_COMMAND_SWEEP, Sweep: &kvpb.SweepArgs{RetainFromVersion: uint64(horizon)}}))
				}
			}
		}
		mustClose(t, db)
	}
}

// TestSpaceReturnsAfterAnImage: space that an image keeps is reported, and is freed once the image is closed.
func TestSpaceReturnsAfterAnImage(t *testing.T) {
	for _, smallKeys := range []int{0, 30} { // between two large values
		synctest.Test(t, func(t *testing.T) {
			const values, valueBytes = 64, 64 << 10
			db := mustOpen(t, engine.NewMemFS())
			defer mustClose(t, db)
			r, log, c, rng := mustReplica(t, db), newLog(), NewReclaimer(db), rand.New(rand.NewPCG(1, 1))
			mustApply(t, r, log.startTerm())
			var deletes []*kvpb.Op
			for i := range values {
				puts := []*kvpb.Op{put(fmt.Sprint("k", i), noise(rng, valueBytes))}
				for j := range smallKeys {
					puts = append(puts, put(fmt.Sprint("k", i, "/", j), "v"))
				}
				mustApply(t, r, log.entry(write(then(puts...))))
				deletes = append(deletes, del(fmt.Sprint("k", i)))
			}
			check(t, db.Flush())
			mustMeasure(t, c)
			im, err := r.Image()
			check(t, err)
			mustApply(t, r, log.entry(write(then(deletes...))))
			sweepAll(t, r, log)
			reclaimAll(t, c)
			if u := mustMeasure(t, c); u.Reclaimable < values*valueBytes*9/10 {
				t.Errorf("%d small keys, with the image: %+v", smallKeys, u)
			}
			check(t, im.Close())
			if left := reclaimAll(t, c); left > values*valueBytes/4 {
				t.Errorf("%d small keys: %d bytes are left", smallKeys, left)
			}
		})
	}
}

// TestCollectedTombstonesAreCompacted: they are too small to count as waste, but each costs a walk some steps.
func TestCollectedTombstonesAreCompacted(t *testing.T) {
	db := mustOpen(t, engine.NewMemFS())
	defer mustClose(t, db)
	r, log, c := mustReplica(t, db), newLog(), NewReclaimer(db)
	mustApply(t, r, log.startTerm())
	for i := range tombstonesMin {
		key := fmt.Sprint("k", i)
		mustApply(t, r, log.entry(write(then(put(key, "v")))), log.entry(write(then(del(key)))))
	}
	sweepAll(t, r, log)
	for round, want := range []bool{false, true, false} { // the first round waits for more
		mustMeasure(t, c)
		if worked, err := c.Reclaim(t.Context(), false); worked != want || err != nil {
			t.Fatalf("round %d: compacted: %t, %v", round, worked, err)
		}
	}
	it, err := db.eng.NewIter(r.current.Load().pieces[0].dataBounds())
	check(t, err)
	defer mustClose(t, it)
	if it.First() || stepsOf(it) > 10 {
		t.Errorf("a walk over the empty shard takes %d steps", stepsOf(it))
	}
}
