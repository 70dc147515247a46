package store

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/store/engine"
)

func noPace(int) error { return nil }

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// twoShards is a closed database with two replicas in one table, and whole images of them.
type twoShards struct {
	fs      *engine.MemFS
	table   string
	content []byte
	images  map[kv.ShardID][]byte
	digests map[kv.ShardID]string
}

func newTwoShards(t *testing.T) *twoShards {
	d := &twoShards{fs: engine.NewCrashableMemFS(), images: map[kv.ShardID][]byte{}, digests: map[kv.ShardID]string{}}
	db, err := Open(Options{Dir: "store", FS: d.fs, Logger: quiet()})
	check(t, err)
	random := rand.NewChaCha8([32]byte{})
	for _, shard := range []kv.ShardID{2, 3} {
		r, err := db.OpenReplica(shard, &kvpb.ShardDescriptor{Shard: uint64(shard), Generation: 1, Start: []byte(shard.String()), End: []byte((shard + 1).String())})
		check(t, err)
		l := newLog()
		mustApply(t, r, l.startTerm())
		for i := range 40 {
			value := make([]byte, 1000)
			_, _ = random.Read(value)
			mustApply(t, r, l.entry(write(then(put(fmt.Sprintf("%s/%02d", shard, i), string(value))))))
		}
		im, err := r.Image()
		check(t, err)
		var buf bytes.Buffer
		_, err = im.WriteTo(&buf)
		check(t, closeWith(im, err))
		d.images[shard], d.digests[shard] = buf.Bytes(), mustDigest(t, r)
	}
	mustClose(t, db)
	names, err := d.fs.List("store/engine")
	check(t, err)
	d.table = "store/engine/" + names[slices.IndexFunc(names, func(n string) bool { return strings.HasSuffix(n, ".sst") })]
	f, err := d.fs.Open(d.table)
	check(t, err)
	d.content, err = io.ReadAll(f)
	check(t, closeWith(f, err))
	return d
}

// open opens a copy of the database with both replicas, and then flips a bit of its table.
func (d *twoShards) open(t *testing.T, at int) (*DB, *engine.MemFS, []*Replica) {
	fs := d.fs.CrashClone(engine.CrashCloneCfg{})
	db := mustOpen(t, fs)
	var replicas []*Replica
	for _, shard := range []kv.ShardID{2, 3} {
		r, err := db.OpenReplica(shard, nil)
		check(t, err)
		replicas = append(replicas, r)
	}
	f, err := fs.OpenReadWrite(d.table, "")
	check(t, err)
	_, err = f.WriteAt([]byte{d.content[at] ^ 1}, int64(at))
	check(t, closeWith(f, errors.Join(err, f.Sync())))
	return db, fs, replicas
}

// Wherever a table is damaged, the replicas that it touches are marked, images make them whole, and
// nothing of the damage is left, also after a crash.
func TestMend(t *testing.T) {
	d := newTwoShards(t)
	offsets := []int{10}
	for back := 1; back < len(d.content); back += 1 + back/2 { // the blocks at the end are small
		offsets = append(offsets, len(d.content)-back)
	}
	touched := map[int]int{}
	for _, at := range offsets {
		db, fs, replicas := d.open(t, at)
		check(t, db.Verify(noPace))
		_, err := db.Mend()
		check(t, err)
		n := 0
		for _, r := range replicas {
			if r.Damage() != nil {
				n++
				check(t, restore(r, bytes.NewReader(d.images[r.shard])))
			}
		}
		touched[n]++
		_, err = db.Mend()
		check(t, err)
		crashed := mustOpen(t, fs.CrashClone(engine.CrashCloneCfg{}))
		for _, db := range []*DB{db, crashed} {
			check(t, db.Verify(noPace))
			if left, err := db.Mend(); len(left) > 0 || err != nil {
				t.Fatalf("byte %d of %d: left %v, %v", at, len(d.content), left, err)
			}
			for shard, want := range d.digests {
				if r, err := db.OpenReplica(shard, nil); err != nil || mustDigest(t, r) != want || r.Damage() != nil {
					t.Fatalf("byte %d of %d: shard %s is not whole: %v", at, len(d.content), shard, err)
				}
			}
			mustClose(t, db)
		}
	}
	if touched[1] < 2 || touched[2] < 2 || touched[0] > len(offsets)/4 {
		t.Errorf("flips by the number of replicas that they touched: %v", touched)
	}
}

// Wherever a table is damaged, the database does not open, or all its replicas do. A node can repair
// both cases, but could not start if only a replica failed.
func TestOpenWithDamage(t *testing.T) { synctest.Test(t, testOpenWithDamage) }

func testOpenWithDamage(t *testing.T) {
	d := newTwoShards(t)
	opened := 0
	for back := 1; back < 3000; back += 23 {
		db, fs, _ := d.open(t, len(d.content)-back)
		mustClose(t, db)
		db, err := Open(Options{Dir: "store", FS: fs, Logger: quiet()})
		if errors.Is(err, engine.ErrCorrupt) {
			continue
		}
		check(t, err)
		opened++
		for shard := range d.digests {
			if _, err := db.OpenReplica(shard, nil); err != nil {
				t.Errorf("%d bytes before the end: %v", back, err)
			}
		}
		mustClose(t, db)
	}
	if opened == 0 {
		t.Error("the database never opens")
	}
}

// Without an image, a damaged replica keeps all that it has.
func TestMendKeepsTheLastCopy(t *testing.T) {
	d := newTwoShards(t)
	db, _, replicas := d.open(t, len(d.content)/4)
	defer mustClose(t, db)
	unreadable := func() (n int) {
		for i := range 40 {
			switch resp := get(replicas[0], fmt.Sprintf("2/%02d", i)); {
			case resp.Status == kvpb.Status_STATUS_CORRUPT:
				n++
			case !resp.Gets[0].Found:
				t.Fatalf("key %d is gone", i)
			}
		}
		return n
	}
	before := unreadable()
	for range 2 {
		if found, err := db.Mend(); len(found) != 1 || err != nil {
			t.Fatal(found, err)
		}
	}
	if after := unreadable(); before == 0 || before > 8 || after != before || replicas[1].Damage() != nil {
		t.Errorf("%d keys were unreadable, then %d; the other replica: %v", before, after, replicas[1].Damage())
	}
	if err := restore(replicas[1], bytes.NewReader(d.images[3])); !errors.Is(err, ErrImageOld) {
		t.Errorf("a whole replica installs an image of its own index: %v", err)
	}
}

func TestLostSpaceIDs(t *testing.T) {
	for _, content := range []string{"", "not twelve bytes"} {
		d := newTwoShards(t)
		check(t, d.fs.Remove("store/space-ids"))
		if content != "" {
			check(t, engine.WriteFileSynced(d.fs, "store/space-ids", []byte(content)))
		}
		db := mustOpen(t, d.fs)
		if id, err := db.spaces.allocate(); id <= 4 || err != nil {
			t.Errorf("after four ids, the next is %d, %v", id, err)
		}
		mustClose(t, db)
	}
}

// Replicas return the digest of the same entry, however their entries are batched.
func TestDigestAt(t *testing.T) {
	l := newLog()
	entries := []kv.Entry{l.startTerm()}
	for i := range 6 {
		l.nowMs++
		entries = append(entries, l.entry(write(then(put("c", fmt.Sprint(i))))))
	}
	for _, batch := range []int{1, 3, len(entries)} {
		synctest.Test(t, func(t *testing.T) {
			db, twin := mustOpen(t, engine.NewMemFS()), mustOpen(t, engine.NewMemFS())
			defer mustClose(t, db)
			defer mustClose(t, twin)
			r := mustReplica(t, db)
			mustApply(t, mustReplica(t, twin), entries[:5]...)
			want := mustDigest(t, mustReplica(t, twin))
			go func() {
				if index, sum, err := r.DigestAt(context.Background(), epochMs+4, noPace); index != 5 || string(sum) != want || err != nil {
					t.Errorf("batches of %d: digest %x at %d, %v", batch, sum, index, err)
				}
			}()
			synctest.Wait()
			for part := range slices.Chunk(entries, batch) {
				if results := mustApply(t, r, part...); len(results) != len(part) {
					t.Errorf("%d results of %d entries", len(results), len(part))
				}
			}
			synctest.Wait()
		})
	}
}
