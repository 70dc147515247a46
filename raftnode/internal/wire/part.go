package wire

import (
	"encoding/binary"

	"github.com/quorate-db/quorate/raftnode/peer"
)

// MethodAppendPart carries a part of a large AppendEntries. Nodes send it from kv.Level5 on. The part that
// completes the message gets the message's response, and the others an empty one.
const MethodAppendPart peer.Method = 15

// Part is a piece of a message.
type Part struct {
	Message uint64 // a random number that all its parts share
	Total   uint64 // the size of the message
	Number  uint64 // from 0
	Data    []byte
}

// Encode returns the request for a part.
func (p Part) Encode() []byte {
	out := append(make([]byte, 0, len(p.Data)+32), Format)
	for _, v := range [...]uint64{p.Message, p.Total, p.Number} {
		out = binary.AppendUvarint(out, v)
	}
	return AppendBytes(out, p.Data)
}

// DecodePart reads what Encode wrote. Data aliases req.
func DecodePart(req []byte) (Part, error) {
	in := NewReader(req)
	in.Format()
	p := Part{Message: in.Uvarint(), Total: in.Uvarint(), Number: in.Uvarint(), Data: in.Bytes(uint64(len(req)))}
	return p, in.Done("part of an append")
}
