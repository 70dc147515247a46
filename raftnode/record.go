package raftnode

import (
	"encoding/binary"
	"fmt"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/internal/adapter"
	"github.com/quorate-db/quorate/raftnode/internal/wire"
)

// Kind determines where a replica's state machine keeps its state.
type Kind uint8

const (
	// Durable machines recover from disk by themselves. A snapshot is a flush. Their replicas
	// share one log store.
	Durable Kind = 1
	// InMemory machines recover from a snapshot file and the log, which is a file of its own.
	InMemory Kind = 2
)

// String returns the name used in logs.
func (k Kind) String() string {
	switch k {
	case Durable:
		return "durable"
	case InMemory:
		return "in-memory"
	default:
		return fmt.Sprintf("kind(%d)", uint8(k))
	}
}

// Record is what a node keeps of a replica to be able to start it again.
type Record struct {
	ID   kv.ServerID
	Kind Kind
	// Members is the group's initial configuration, the same on every member; it
	// contains ID as a voter. Empty: the replica joins a group that exists, by
	// being added to it, or its machine starts with a configuration.
	Members []kv.Member
	// Payload belongs to the creator of the replica; at most 64 KiB.
	Payload []byte
	// FirstLevel is set in a stored record that a release of kv.Level1 wrote.
	FirstLevel bool

	boltLog bool // that release could give a Durable replica a log file of its own
}

// FirstLevel reports whether a release of kv.Level1 wrote the record.
func (r StoredRecord) FirstLevel() bool { return len(r.Data) > 0 && r.Data[0] == recordFormatFirst }

// logKind returns the kind of replica whose log is kept where this one's is.
func (r *Record) logKind() Kind {
	if r.boltLog {
		return InMemory
	}
	return r.Kind
}

const (
	recordFormat      = 2
	recordFormatFirst = 1 // has one more byte after the kind:
	firstSharedLog    = 1
	firstBoltLog      = 2
	recordPayloadMax  = 64 << 10
)

// validate checks a record before it is stored.
func (r *Record) validate(node kv.NodeID) error {
	if r.ID.Node != node || r.ID.Shard == 0 || r.ID.Incarnation == 0 {
		return fmt.Errorf("server id %s is not one of node %s", r.ID, node)
	}
	if r.Kind != Durable && r.Kind != InMemory {
		return fmt.Errorf("unknown %s", r.Kind)
	}
	if len(r.Payload) > recordPayloadMax {
		return fmt.Errorf("payload of %d bytes, at most %d are allowed", len(r.Payload), recordPayloadMax)
	}
	if len(r.Members) == 0 {
		return nil
	}
	if err := adapter.ValidateMembers(r.ID.Shard, r.Members); err != nil {
		return err
	}
	for _, m := range r.Members {
		if m.ID == r.ID && m.Voter {
			return nil
		}
	}
	return fmt.Errorf("the initial configuration does not have %s as a voter", r.ID)
}

// encode returns the stored form of everything except the id.
func (r *Record) encode() []byte {
	out := []byte{recordFormat, byte(r.Kind)}
	if r.FirstLevel {
		out = []byte{recordFormatFirst, byte(r.Kind), firstSharedLog}
		if r.boltLog {
			out[2] = firstBoltLog
		}
	}
	out = appendMembers(out, r.Members)
	return append(out, r.Payload...)
}

// decodeRecord reads what encode wrote.
func decodeRecord(id kv.ServerID, data []byte) (Record, error) {
	in := wire.NewReader(data)
	format := in.Byte()
	if in.Failed || format != recordFormat && format != recordFormatFirst {
		return Record{}, kv.UnknownFormat("the record of replica "+id.String(), int(format), recordFormat)
	}
	r := Record{ID: id, Kind: Kind(in.Byte()), FirstLevel: format == recordFormatFirst}
	if r.FirstLevel {
		r.boltLog = in.Byte() == firstBoltLog
	}
	r.Members = decodeMemberList(in)
	r.Payload = append([]byte(nil), in.Rest...)
	if in.Failed {
		return Record{}, fmt.Errorf("record of %s: %d bytes do not decode", id, len(data))
	}
	if err := r.validate(id.Node); err != nil {
		return Record{}, fmt.Errorf("record of %s: %w", id, err)
	}
	return r, nil
}

func appendMembers(out []byte, members []kv.Member) []byte {
	out = binary.AppendUvarint(out, uint64(len(members)))
	for _, m := range members {
		out = wire.AppendServerID(out, m.ID)
		out = wire.AppendBool(out, m.Voter)
	}
	return out
}

func decodeMemberList(in *wire.Reader) []kv.Member {
	n := in.Uvarint()
	if in.Failed || n > adapter.MembersMax {
		in.Failed = true
		return nil
	}
	var members []kv.Member
	for range n {
		members = append(members, kv.Member{ID: in.ServerID(), Voter: in.Bool()})
	}
	return members
}
