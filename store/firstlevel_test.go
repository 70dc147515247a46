package store

import (
	"errors"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// The release of kv.Level1 applied a request with a fingerprint however far its time of issue was
// from the shard's. A replica that replays such an entry does the same, also after a restart.
func TestFirstLevelRulesEndWithALaterFormat(t *testing.T) {
	fs, log := vfs.NewMem(), newLog()
	early := func(id uint64) kv.Entry {
		c := write(then(put("k", "v")))
		c.Request = &kvpb.RequestID{Lo: id, Fingerprint: 1, IssuedMs: epochMs - 2*issuedApartMaxMs}
		return log.entry(c)
	}
	newTerm := func() kv.Entry {
		e := log.entry(write(then(put("other", "v"))))
		e.Format = kv.EntryFormatTransactions
		return e
	}
	for i, step := range []struct {
		entries []kv.Entry
		want    kvpb.Status
	}{
		{[]kv.Entry{log.startTerm(), early(1)}, kvpb.Status_STATUS_OK},
		{[]kv.Entry{early(2)}, kvpb.Status_STATUS_OK},
		{[]kv.Entry{newTerm(), early(3)}, kvpb.Status_STATUS_REQUEST_MISDATED},
		{[]kv.Entry{early(4)}, kvpb.Status_STATUS_REQUEST_MISDATED},
	} {
		db := mustOpen(t, fs)
		r, err := db.OpenFirstLevel(testShard, testDescriptor(), nil)
		if err != nil {
			t.Fatal(err)
		}
		results := mustApply(t, r, step.entries...)
		if got := decodeResult(t, results[len(results)-1].Results[0]).Status; got != step.want {
			t.Errorf("step %d: %s, want %s", i, got, step.want)
		}
		if err := db.Flush(); err != nil {
			t.Fatal(err)
		}
		mustClose(t, db)
	}
}

// Both layouts of the state record are read as what they are, also if the other one fits too.
func TestStateLayoutsAreToldApart(t *testing.T) {
	fitsBoth := "c" + strings.Repeat("d", 'c') // the first byte is the length of the rest
	for _, firstLevel := range []bool{true, false} {
		for _, sh := range []shape{
			{},
			{refused: 1},
			{prepared: prepared{key: []byte(fitsBoth), index: 30}},
			{prepared: prepared{key: []byte(fitsBoth), index: 30, right: counters{keys: 20, bytes: 400}}},
			{prepared: prepared{key: []byte("k"), index: 30}, refused: 2},
			{frozen: frozen{index: 30, into: 5, last: 9, ceiling: 10, nowMs: epochMs}, absorbed: 9, absorbedAt: 12},
		} {
			desc := testDescriptor()
			desc.Generation = 200
			s, err := newState(1, 2, desc)
			if err != nil {
				t.Fatal(err)
			}
			s.applied.Index, s.applied.Config, s.shape, s.firstLevel = 40, []byte("members"), sh, firstLevel
			s.counters = counters{keys: 50, bytes: 1000}
			s.floors = floors{horizon: kv.VersionAt(epochMs), requestFloor: epochMs}
			s.assumeCollected()
			for _, whole := range []bool{true, false} {
				got, err := decodeState(appendState(nil, s, whole), whole)
				if err != nil || got.firstLevel != firstLevel || got.floors != s.floors || got.counters != s.counters {
					t.Errorf("first level %t, %+v: got %+v, %v", firstLevel, sh, got, err)
				}
			}
		}
	}
}

func TestUnknownFieldsStopAtAnyDepth(t *testing.T) {
	unknown := protowire.AppendVarint(protowire.AppendTag(nil, 99, protowire.VarintType), 1)
	for name, part := range map[string]func(*kvpb.Command) proto.Message{
		"id":        func(c *kvpb.Command) proto.Message { return c.Request },
		"txn":       func(c *kvpb.Command) proto.Message { return c.Txns[0] },
		"condition": func(c *kvpb.Command) proto.Message { return c.Txns[0].Guards[0] },
		"then":      func(c *kvpb.Command) proto.Message { return c.Txns[0].Then[0] },
		"otherwise": func(c *kvpb.Command) proto.Message { return c.Txns[0].Otherwise[0] },
		"sweep": func(c *kvpb.Command) proto.Message {
			id := c.Request
			c.Kind, c.Txns, c.Request = kvpb.CommandKind_COMMAND_SWEEP, nil, nil
			c.Sweep = &kvpb.SweepArgs{Forget: []*kvpb.Attempt{{Id: id}}}
			return id
		},
	} {
		c := write(&kvpb.Txn{
			Guards: []*kvpb.Guard{{Kind: kvpb.GuardKind_GUARD_EXISTS, Key: []byte("k")}},
			Then:   []*kvpb.Op{put("k", "v")}, Otherwise: []*kvpb.Op{del("k")},
		})
		c.Request = &kvpb.RequestID{Lo: 1, IssuedMs: epochMs}
		part(c).ProtoReflect().SetUnknown(unknown)
		db, log := mustOpen(t, vfs.NewMem()), newLog()
		if _, err := mustReplica(t, db).Apply([]kv.Entry{log.startTerm(), log.entry(c)}); !errors.Is(err, kv.ErrNewerRelease) {
			t.Errorf("%s: %v", name, err)
		}
		mustClose(t, db)
	}
}
