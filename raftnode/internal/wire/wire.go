// Package wire encodes the messages between replicas, and sizes their timeouts.
//
// Messages are encoded by hand: they are small and frequent, and must be checked field by field anyway,
// because the Raft library trusts its input. Each begins with Format and, between replicas, an Envelope.
// Fixed-size integers are little endian; the rest are uvarints. Bytes after the last known field are
// ignored, so that fields can be added.
package wire

import (
	"encoding/binary"
	"fmt"

	"github.com/quorate-db/quorate/internal/codec"
	"github.com/quorate-db/quorate/kv"
)

// Format is the first byte of every message.
const Format = 1

// Envelope names both ends of a message between replicas (R1).
type Envelope struct{ From, To kv.ServerID }

// AppendBool appends one byte.
func AppendBool(out []byte, v bool) []byte {
	if v {
		return append(out, 1)
	}
	return append(out, 0)
}

// AppendBytes appends a length and the bytes.
func AppendBytes(out, v []byte) []byte {
	return append(binary.AppendUvarint(out, uint64(len(v))), v...)
}

// AppendServerID appends a server id.
func AppendServerID(out []byte, id kv.ServerID) []byte {
	out = binary.LittleEndian.AppendUint64(out, uint64(id.Node))
	out = binary.AppendUvarint(out, uint64(id.Shard))
	return binary.AppendUvarint(out, id.Incarnation)
}

// Append begins a message.
func (e Envelope) Append(out []byte) []byte {
	return AppendServerID(AppendServerID(append(out, Format), e.From), e.To)
}

// Reader decodes a message.
type Reader struct{ codec.Reader }

// NewReader returns a reader at the start of a message.
func NewReader(message []byte) *Reader { return &Reader{codec.Reader{Rest: message}} }

// ServerID reads what AppendServerID wrote.
func (in *Reader) ServerID() kv.ServerID {
	return kv.ServerID{
		Node:        kv.NodeID(in.Fixed64()),
		Shard:       kv.ShardID(in.Uvarint()),
		Incarnation: in.Uvarint(),
	}
}

// Format checks the first byte of a message that has no envelope.
func (in *Reader) Format() {
	if in.Byte() != Format {
		in.Failed = true
	}
}

// Envelope reads the beginning of a message between replicas.
func (in *Reader) Envelope() Envelope {
	in.Format()
	return Envelope{From: in.ServerID(), To: in.ServerID()}
}

// Done returns an error unless the whole message was read correctly.
func (in *Reader) Done(what string) error {
	if in.Failed {
		return fmt.Errorf("%s: malformed", what)
	}
	return nil
}

// Ballot is a request for a vote or a pre-vote.
type Ballot struct {
	Term, LastIndex, LastTerm uint64
	Transfer                  bool // votes only: the leader asked for this election
}

// EncodeBallot returns a request for a vote.
func EncodeBallot(e Envelope, b Ballot) []byte {
	out := e.Append(make([]byte, 0, 80))
	out = binary.AppendUvarint(binary.AppendUvarint(binary.AppendUvarint(out, b.Term), b.LastIndex), b.LastTerm)
	return AppendBool(out, b.Transfer)
}

// Ballot reads a request for a vote after its envelope.
func (in *Reader) Ballot() (Ballot, error) {
	b := Ballot{Term: in.Uvarint(), LastIndex: in.Uvarint(), LastTerm: in.Uvarint(), Transfer: in.Bool()}
	return b, in.Done("vote request")
}

// EncodeVote returns the response to a Ballot.
func EncodeVote(term uint64, granted bool) []byte {
	return AppendBool(binary.AppendUvarint([]byte{Format}, term), granted)
}

// DecodeVote reads what EncodeVote wrote.
func DecodeVote(data []byte) (term uint64, granted bool, err error) {
	in := NewReader(data)
	in.Format()
	term, granted = in.Uvarint(), in.Bool()
	return term, granted, in.Done("vote")
}
