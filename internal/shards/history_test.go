package shards

import (
	"fmt"
	"log/slog"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/internal/testing/pinned"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/store"
	"github.com/quorate-db/quorate/store/engine"
)

const plenty = 1 << 40

// testKeyspace is the replica of a keyspace with the prefix k/. Each entry takes 2 ms.
type testKeyspace struct {
	Machine
	t       *testing.T
	nowMs   int64
	history optionalHistory
}

func newTestKeyspace(t *testing.T) *testKeyspace {
	k := &testKeyspace{t: t, nowMs: 1e12}
	db, err := store.Open(store.Options{Dir: "store", FS: engine.NewMemFS(), Logger: slog.New(slog.DiscardHandler)})
	k.must(err)
	t.Cleanup(func() { k.must(db.Close()) })
	k.Replica, err = db.OpenReplica(2, &kvpb.ShardDescriptor{Shard: 2, Generation: 1, Start: []byte("k/"), End: []byte("k0")})
	k.must(err)
	_, err = k.Apply([]kv.Entry{{Index: 1, Term: 1, Format: kv.EntryFormat5, Stamp: kv.Stamp{Term: 1, Ceiling: kv.VersionAt(2e12)}}})
	k.must(err)
	rules := &kvpb.Keyspace{Name: "k", Stage: kvpb.KeyspaceStage_STAGE_OPEN, QuotaBytes: 1 << 30}
	k.apply(&kvpb.Command{Kind: kvpb.CommandKind_COMMAND_KEYSPACE, Shape: &kvpb.ShapeChange{Generation: 1, Keyspace: rules}})
	return k
}

func (k *testKeyspace) must(err error) {
	k.t.Helper()
	if err != nil {
		k.t.Fatal(err)
	}
}

func (k *testKeyspace) apply(c *kvpb.Command) {
	data, err := proto.Marshal(c)
	k.must(err)
	k.nowMs += 2
	_, err = k.Apply([]kv.Entry{{
		Index: k.Applied().Index + 1, Term: 1, Format: kv.EntryFormat5,
		Stamp:    kv.Stamp{Term: 1, Version: kv.VersionAt(k.nowMs), NowMs: k.nowMs},
		Commands: []kv.EntryCommand{{Data: data, Versions: 1}},
	}})
	k.must(err)
}

func (k *testKeyspace) write(ops ...*kvpb.Op) {
	k.apply(&kvpb.Command{Kind: kvpb.CommandKind_COMMAND_WRITE, Txns: []*kvpb.Txn{{Then: ops}}})
}

// put writes a group of keys at one revision.
func (k *testKeyspace) put(group, keys, valueBytes int) {
	var ops []*kvpb.Op
	for i := range keys {
		ops = append(ops, &kvpb.Op{Kind: kvpb.OpKind_OP_PUT, Key: fmt.Appendf(nil, "k/%d/%d", group, i), Value: make([]byte, valueBytes)})
	}
	k.write(ops...)
}

func (k *testKeyspace) deleteAll() {
	k.write(&kvpb.Op{Kind: kvpb.OpKind_OP_DELETE_RANGE, Key: []byte("k/"), EndKey: []byte("k0")})
}

// sweepAfter lets time pass, and sweeps with a history of a minute until nothing is due.
func (k *testKeyspace) sweepAfter(d time.Duration, spare int64, level kv.Level) *kvpb.KeyspaceStatus {
	k.nowMs += d.Milliseconds()
	for range 100 {
		command, due := k.history.sweepCommand(k.Machine, k.nowMs, store.SweepPolicy{History: time.Minute}, spare, level)
		if !due {
			_, status := k.Keyspace()
			return status
		}
		k.apply(command)
	}
	k.t.Fatal("the sweeps do not end")
	return nil
}

func TestOptionalHistoryShrinksWithTheSpareSpace(t *testing.T) {
	const valueBytes = 100_000
	k := newTestKeyspace(t)
	for range 20 {
		k.put(0, 1, valueBytes)
	}
	k.deleteAll()
	for _, step := range []struct {
		what          string
		after         time.Duration
		level         kv.Level
		spare, values int64
	}{
		{"within the history", 0, kv.Level5, 0, 20},
		{"with room", time.Hour, kv.Level5, plenty, 20},
		{"with little room", 0, kv.Level5, historyShare * (5*valueBytes + valueBytes/2), 5},
		{"without room, at level 4", 0, kv.Level4, 0, 1},
		{"without room", 0, kv.Level5, 0, 0},
	} {
		status := k.sweepAfter(step.after, step.spare, step.level)
		if got := status.RetainedBytes / valueBytes; got != step.values {
			t.Errorf("%s: %d values are kept, want %d", step.what, got, step.values)
		}
		made := versionOfRevision(k.Machine, status.Revision)
		if made == 0 || !readableAt(k.Machine, made) {
			t.Errorf("%s: the newest revision cannot be read", step.what)
		}
	}
	digest, err := k.Digest()
	k.must(err)
	pinned.Bytes(t, "passed-revision", kv.EntryFormat5, digest)
}

func TestOptionalHistoryHoldsFewDeletedKeys(t *testing.T) {
	k := newTestKeyspace(t)
	for group := range 10 {
		k.put(group, 1000, 1)
		k.deleteAll()
	}
	if status := k.sweepAfter(0, plenty, kv.Level5); status.CompactedRevision != 0 {
		t.Errorf("within the history: %v", status)
	}
	if status := k.sweepAfter(time.Hour, plenty, kv.Level5); status.Revision-status.CompactedRevision+1 != 2*(deletionsMax/1000) {
		t.Errorf("after it: %v", status)
	}
	for group := range 5 {
		k.put(group, 1000, 1)
	}
	k.deleteAll()
	if status := k.sweepAfter(time.Hour, plenty, kv.Level5); status.RetainedBytes != 0 {
		t.Errorf("after one large deletion: %v", status)
	}
}
