package raftnode

import (
	"slices"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/quorate-db/quorate/internal/testing/pinned"
	"github.com/quorate-db/quorate/kv"
)

func TestFormatsArePinned(t *testing.T) {
	record := Record{ID: testEnvelope.from, Kind: Durable, Members: testMembers(), Payload: []byte("payload")}
	pinned.Bytes(t, "record", recordFormat, record.encode())
	piece := chunk{term: 1, stream: 2, index: 3, terms: 4, offset: 5, last: true, sum: 6, data: []byte("data")}
	pinned.Bytes(t, "messages", wireFormat, slices.Concat(
		encodeAppend(testEnvelope, sampleAppend()),
		encodeAppendResponse(&raft.AppendEntriesResponse{Term: 7, LastLog: 44, Success: true}),
		encodeBallot(testEnvelope, ballot{term: 8, lastIndex: 44, lastTerm: 7, transfer: true}),
		encodeVote(8, true),
		piece.encode(testEnvelope),
		chunkAnswer{status: 1, term: 2, offset: 3}.encode(),
	))
	known := marks{number: 9, all: map[kv.ServerID]mark{testEnvelope.from: {end: position{term: 7, index: 44}, voted: 8, destroyed: 5}}}
	pinned.Bytes(t, "marks", int(marksMagic[len(marksMagic)-1]-'0'), known.encodeLocked())
}
