// Package proposal defines the value in which a command travels from the router to a shard's leader.
package proposal

import (
	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// Proposal is a command for a shard's log, with the conditions under which the leader appends it.
type Proposal struct {
	// EntryCommand is the encoded command, the number of versions that it uses, and the entry format
	// that it needs.
	kv.EntryCommand
	// After is a lower bound: the command's versions are greater. It is zero or a version that a shard
	// has returned, never a client's. It needs kv.EntryFormatTransactions or a later format.
	After kv.Version
	// SkipDiskCheck makes the leader accept the command on a full disk. It is set for the steps of a
	// transaction over several shards that adds no data, or that holds locks and therefore has to end.
	SkipDiskCheck bool

	decoded *kvpb.Command // nil until Command has succeeded
}

// Command returns the decoded command, nil if it is malformed. It decodes on first use, because most
// proposals reach the log without that. Callers must change neither the result nor Data.
func (p *Proposal) Command() *kvpb.Command {
	if p.decoded == nil {
		c := &kvpb.Command{}
		if proto.Unmarshal(p.Data, c) == nil {
			p.decoded = c
		}
	}
	return p.decoded
}

// Pack returns After and SkipDiskCheck as one number, for the wire and for the released interfaces,
// which have no field for the latter. Every version is greater than 1, so 1 is no bound.
func (p Proposal) Pack() kv.Version {
	if p.SkipDiskCheck {
		return max(p.After, 1)
	}
	return p.After
}

// Unpack returns the proposal of a command and a number from Pack.
func Unpack(command kv.EntryCommand, packed kv.Version) Proposal {
	return Proposal{EntryCommand: command, After: packed, SkipDiskCheck: packed != 0}
}
