package raftlog

import (
	"slices"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/hashicorp/raft"

	"github.com/quorate-db/quorate/internal/testing/pinned"
)

func TestFormatsArePinned(t *testing.T) {
	r := replica{shard: 7, incarnation: 2}
	log, stable := r.logKey(44), r.stableKey([]byte("CurrentTerm"))
	pinned.Bytes(t, "keys", layoutTables, slices.Concat(log, stable, recordKey(7)))
	pinned.Bytes(t, "entry", entryFormat, encodeEntry(nil, log, &raft.Log{
		Index: 44, Term: 7, Type: raft.LogCommand, Data: []byte("data"), Extensions: []byte("x"), AppendedAt: time.Unix(1, 2),
	}))
	pinned.Bytes(t, "value", valueFormat, sealValue(stable, []byte("payload")))
	b := new(pebble.Batch)
	must(t, setNumbers(b, tagSegments, 3, 4))
	must(t, setNumbers(b, tagApplied, 5))
	frame, _ := new(frameEncoder).encode(9, 100, []*operation{
		{replica: r, run: run{40, 45}, logs: entries(44, 2, 7)}, {replica: r}, {sequence: 5, batch: b.Repr()},
	})
	pinned.Bytes(t, "frame", layoutSegments, frame)
}
