package kv

import (
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/kv/kvpb"
)

// EntryFormat is the newest format of LogEntry that this release knows. A replica stops
// at an entry of a newer one, and goes on from there once its node has been upgraded.
//
//	1  EntryFormatPlain
//	2  EntryFormatTransactions: commands of transactions over several shards, conditions on
//	   quantities and ranges, fences, and OP_TOUCH
//	3  EntryFormat3: what Level3 adds
//	4  EntryFormat4: what Level4 adds
//	5  EntryFormat5: what Level5 adds
//
// Replicas of two releases have to compute the same from the same entry. So whatever
// changes the result needs a new format: a new kind of command, operation or guard, a
// new field in any of them, or another limit. To add one:
//
//  1. Let DecodeEntry read all formats, and EncodeEntry write the new one only for
//     entries that need it.
//  2. Propose such commands only once the cluster has the Level of the same number. Until
//     then an older replica would stop, and a shard could lose its majority.
const (
	EntryFormat             = EntryFormat5
	EntryFormatPlain        = 1
	EntryFormatTransactions = 2
	EntryFormat3            = 3
	EntryFormat4            = 4
	EntryFormat5            = 5
)

// Stamp is what a leader adds to the commands of one log entry.
type Stamp struct {
	// Term in which it was stamped. Raft may append a proposal in a later term than
	// its proposer's (protocols.md rule 5: entries carry their term).
	Term uint64
	// Version of the first transaction in the entry; the n-th has Version+n.
	Version Version
	// Ceiling, if not zero, asks that the shard's ceiling be raised to it.
	Ceiling Version
	// NowMs is the leader's bounded wall clock, milliseconds since the Unix epoch.
	NowMs int64
}

// EntryCommand is one proposal inside an entry.
type EntryCommand struct {
	Data     []byte // encoded; the state machine owns the encoding
	Versions uint32 // how many versions it uses
	Format   uint32 // the entry format that it needs; 0 = EntryFormatPlain. Decoded entries do not have it
}

// Entry is one committed Raft log entry as a state machine sees it.
type Entry struct {
	Index uint64
	Term  uint64
	Stamp Stamp
	// Format is the entry's format, 0 for a Raft configuration.
	Format uint32
	// Commands is empty in the first entry of a leader's term: the state machine
	// then lifts its last version to its ceiling, and its ceiling by at least one
	// millisecond, so that the new leader starts above all that the old one used.
	Commands []EntryCommand
	// Config is not nil when the entry is a Raft configuration: opaque bytes to
	// be kept with the applied index. Stamp and Commands are then empty.
	Config []byte
}

// Stale reports whether the entry was stamped in another term than it was
// logged in. Its commands must then be rejected, not applied.
func (e *Entry) Stale() bool { return e.Config == nil && e.Stamp.Term != e.Term }

// EntryResult answers an Entry.
type EntryResult struct {
	// Rejected: nothing was applied because the stamp's term or version was
	// stale. The proposer may propose the same commands again.
	Rejected bool
	// Results has one encoded answer per command; empty if Rejected or if the
	// entry was at or below the applied index.
	Results [][]byte
}

// Applied is the progress of a state machine. It is written in one batch with the effects that
// it describes.
type Applied struct {
	Index       uint64
	Term        uint64
	Config      []byte // the newest Raft configuration at or below Index
	ConfigIndex uint64
	LastVersion Version // the largest version applied
	Ceiling     Version // no version above it was or will be used before it is raised
	NowMs       int64   // the largest NowMs applied
}

// EncodeEntry returns the data of a Raft log entry.
func EncodeEntry(stamp Stamp, commands []EntryCommand) ([]byte, error) {
	out := &kvpb.LogEntry{
		Format:  EntryFormatPlain,
		Term:    stamp.Term,
		Version: uint64(stamp.Version),
		Ceiling: uint64(stamp.Ceiling),
		NowMs:   stamp.NowMs,
	}
	if len(commands) == 0 {
		// The first entry of a term. Its format ends the rules by which a release of Level1 applied
		// entries.
		out.Format = EntryFormatTransactions
	} else {
		out.Commands = make([]*kvpb.LogCommand, len(commands))
		slab := make([]kvpb.LogCommand, len(commands))
		for i, c := range commands {
			slab[i].Data, slab[i].Versions = c.Data, c.Versions
			out.Format = max(out.Format, c.Format)
			out.Commands[i] = &slab[i]
		}
	}
	return proto.Marshal(out)
}

// DecodeEntry reads what EncodeEntry wrote into an Entry. After an error the replica
// must stop: if it skipped the entry, its state would differ from the others'. The
// error wraps ErrNewerRelease if the format is unknown.
func DecodeEntry(index, term uint64, data []byte) (Entry, error) {
	var in kvpb.LogEntry
	if err := proto.Unmarshal(data, &in); err != nil {
		return Entry{}, fmt.Errorf("log entry %d: %w", index, err)
	}
	if in.Format < EntryFormatPlain || in.Format > EntryFormat {
		return Entry{}, fmt.Errorf("log entry %d: %w", index, NewerRelease(fmt.Sprintf("entry format %d", in.Format)))
	}
	e := Entry{
		Index:  index,
		Term:   term,
		Format: in.Format,
		Stamp:  Stamp{Term: in.Term, Version: Version(in.Version), Ceiling: Version(in.Ceiling), NowMs: in.NowMs},
	}
	if len(in.Commands) > 0 {
		e.Commands = make([]EntryCommand, len(in.Commands))
		for i, c := range in.Commands {
			e.Commands[i] = EntryCommand{Data: c.Data, Versions: c.Versions}
		}
	}
	return e, nil
}
