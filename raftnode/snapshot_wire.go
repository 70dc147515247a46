package raftnode

import (
	"encoding/binary"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/internal/wire"
)

// snapshotChunkBytes is how much of a snapshot travels in one message.
const snapshotChunkBytes = 256 << 10

// chunk is one message of a snapshot. Each repeats what the snapshot is, so that
// any of them can be answered on its own.
type chunk struct {
	term     uint64 // of the leader that sends
	stream   uint64 // a random number for this attempt to send it
	index    uint64 // of the state
	lastTerm uint64 // the term of the entry at index
	offset   uint64 // of data in the whole
	last     bool   // nothing follows; sum covers the whole
	sum      uint32 // CRC-32C
	data     []byte
}

// end is the offset of what follows the chunk.
func (c *chunk) end() uint64 { return c.offset + uint64(len(c.data)) }

// chunkOverhead bounds the size of a chunk's message beside its data.
const chunkOverhead = 128

func (c *chunk) encode(e wire.Envelope) []byte {
	return c.append(make([]byte, 0, len(c.data)+chunkOverhead), e)
}

func (c *chunk) append(out []byte, e wire.Envelope) []byte {
	out = e.Append(out)
	for _, v := range [...]uint64{c.term, c.stream, c.index, c.lastTerm, c.offset} {
		out = binary.AppendUvarint(out, v)
	}
	out = wire.AppendBool(out, c.last)
	out = binary.LittleEndian.AppendUint32(out, c.sum)
	return wire.AppendBytes(out, c.data)
}

// decodeChunk reads the rest of a message after its envelope; data aliases it.
func decodeChunk(in *wire.Reader) (*chunk, error) {
	c := &chunk{
		term: in.Uvarint(), stream: in.Uvarint(), index: in.Uvarint(), lastTerm: in.Uvarint(), offset: in.Uvarint(),
		last: in.Bool(),
	}
	if b := in.Take(4); b != nil {
		c.sum = binary.LittleEndian.Uint32(b)
	}
	c.data = in.Bytes(snapshotChunkBytes)
	if c.index == 0 || c.offset > 1<<62 {
		in.Failed = true
	}
	return c, in.Done("snapshot chunk")
}

// chunkStatus is the receiver's answer to a chunk.
type chunkStatus byte

const (
	chunkNext       chunkStatus = 1 // send the data at offset
	chunkInstalling chunkStatus = 2 // all is there; ask again
	chunkHave       chunkStatus = 3 // the state is at or above index
	chunkStale      chunkStatus = 4 // the receiver's term is higher
)

type chunkAnswer struct {
	status chunkStatus
	term   uint64 // of the receiver
	offset uint64
}

func (a chunkAnswer) encode() []byte {
	return binary.AppendUvarint(binary.AppendUvarint([]byte{wire.Format, byte(a.status)}, a.term), a.offset)
}

func decodeChunkAnswer(data []byte) (chunkAnswer, error) {
	in := wire.NewReader(data)
	in.Format()
	a := chunkAnswer{status: chunkStatus(in.Byte()), term: in.Uvarint(), offset: in.Uvarint()}
	if a.status < chunkNext || a.status > chunkStale {
		in.Failed = true
	}
	if err := in.Done("answer to a snapshot chunk"); err != nil {
		return a, kv.Errorf(kv.CodeInternal, kv.OutcomeUnknown, "%w", err)
	}
	return a, nil
}
