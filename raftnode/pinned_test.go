package raftnode

import (
	"slices"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/quorate-db/quorate/internal/testing/pinned"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/internal/adapter"
	"github.com/quorate-db/quorate/raftnode/internal/wire"
)

func TestFormatsArePinned(t *testing.T) {
	record := Record{ID: testEnvelope.From, Kind: Durable, Members: testMembers(), Payload: []byte("payload")}
	pinned.Bytes(t, "record", recordFormat, record.encode())
	piece := chunk{term: 1, stream: 2, index: 3, lastTerm: 4, offset: 5, last: true, sum: 6, data: []byte("data")}
	pinned.Bytes(t, "messages", wire.Format, slices.Concat(
		adapter.EncodeAppend(testEnvelope, sampleAppend()),
		adapter.EncodeAppendResponse(&raft.AppendEntriesResponse{Term: 7, LastLog: 44, Success: true}),
		wire.EncodeBallot(testEnvelope, wire.Ballot{Term: 8, LastIndex: 44, LastTerm: 7, Transfer: true}),
		wire.EncodeVote(8, true),
		piece.encode(testEnvelope),
		chunkAnswer{status: 1, term: 2, offset: 3}.encode(),
	))
	pinned.Bytes(t, "beats", wire.Format, wire.AppendBeat([]byte{wire.Format}, wire.Beat{Envelope: testEnvelope, Term: 7, Index: 44}))
	pinned.Bytes(t, "part", wire.Format, wire.Part{Message: 1, Total: 300, Number: 2, Data: []byte("data")}.Encode())
	known := marks{number: 9, all: map[kv.ServerID]mark{testEnvelope.From: {end: position{term: 7, index: 44}, voted: 8, destroyed: 5}}}
	pinned.Bytes(t, "marks", int(marksMagic[len(marksMagic)-1]-'0'), known.encodeLocked())
}
