package raftlog

import (
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/quorate-db/quorate/internal/testing/pinned"
)

func TestFormatsArePinned(t *testing.T) {
	r := replica{shard: 7, incarnation: 2}
	log, stable := r.logKey(44), r.stableKey([]byte("CurrentTerm"))
	pinned.Bytes(t, "keys", layoutFormat, slices.Concat(log, stable, recordKey(7)))
	pinned.Bytes(t, "entry", entryFormat, encodeEntry(nil, log, &raft.Log{
		Index: 44, Term: 7, Type: raft.LogCommand, Data: []byte("data"), Extensions: []byte("x"), AppendedAt: time.Unix(1, 2),
	}))
	pinned.Bytes(t, "value", valueFormat, sealValue(stable, []byte("payload")))
}
