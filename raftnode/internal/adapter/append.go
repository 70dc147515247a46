package adapter

import (
	"encoding/binary"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/internal/wire"
)

// EntriesPerMessageMax bounds what is accepted in one AppendEntries. It is more than this
// release sends, for later releases that send more.
const EntriesPerMessageMax = 8 * entriesPerBatch

// EncodeAppend returns the message for an AppendEntries.
func EncodeAppend(e wire.Envelope, m *raft.AppendEntriesRequest) []byte {
	size := 96
	for _, entry := range m.Entries {
		size += 48 + len(entry.Data) + len(entry.Extensions)
	}
	out := e.Append(make([]byte, 0, size))
	for _, v := range [...]uint64{m.Term, m.PrevLogEntry, m.PrevLogTerm, m.LeaderCommitIndex, uint64(len(m.Entries))} {
		out = binary.AppendUvarint(out, v)
	}
	for _, entry := range m.Entries {
		out = binary.AppendUvarint(out, entry.Term)
		out = append(out, byte(entry.Type))
		appended := int64(0)
		if !entry.AppendedAt.IsZero() {
			appended = entry.AppendedAt.UnixNano()
		}
		out = binary.AppendVarint(out, appended)
		out = wire.AppendBytes(out, entry.Extensions)
		out = wire.AppendBytes(out, entry.Data)
	}
	return out
}

// DecodeAppend reads the rest of an AppendEntries after its envelope. Entries
// alias the message. Everything that would make the library panic, or store what
// it could not read back, is refused here.
func DecodeAppend(in *wire.Reader, e wire.Envelope) (*raft.AppendEntriesRequest, error) {
	m := &raft.AppendEntriesRequest{
		Term:              in.Uvarint(),
		PrevLogEntry:      in.Uvarint(),
		PrevLogTerm:       in.Uvarint(),
		LeaderCommitIndex: in.Uvarint(),
	}
	n := in.Uvarint()
	if in.Failed || n > EntriesPerMessageMax {
		return nil, fmt.Errorf("append entries: malformed, or %d entries", n)
	}
	if m.PrevLogEntry > 1<<62 {
		return nil, fmt.Errorf("append entries: index %d", m.PrevLogEntry)
	}
	entries := make([]raft.Log, n)
	m.Entries = make([]*raft.Log, n)
	term := m.PrevLogTerm
	for i := range entries {
		entry := &entries[i]
		decodeEntry(in, entry)
		entry.Index = m.PrevLogEntry + 1 + uint64(i)
		if in.Failed || entry.Term < term || entry.Term > m.Term {
			return nil, fmt.Errorf("append entries: entry %d is malformed or of term %d", entry.Index, entry.Term)
		}
		term = entry.Term
		if err := checkEntry(e.To.Shard, entry); err != nil {
			return nil, err
		}
		m.Entries[i] = entry
	}
	return m, nil
}

func decodeEntry(in *wire.Reader, entry *raft.Log) {
	entry.Term = in.Uvarint()
	entry.Type = raft.LogType(in.Byte())
	if appended := in.Varint(); appended != 0 {
		entry.AppendedAt = time.Unix(0, appended)
	}
	if extensions := in.Bytes(kv.EntryBytesMax); len(extensions) > 0 {
		entry.Extensions = extensions
	}
	// An empty data stays nil, as in an entry that the library makes.
	if data := in.Bytes(kv.EntryBytesMax); len(data) > 0 {
		entry.Data = data
	}
}

// checkEntry refuses entries that the library cannot process: types of old
// protocol versions, and configurations that do not decode.
func checkEntry(shard kv.ShardID, entry *raft.Log) error {
	switch entry.Type {
	case raft.LogCommand, raft.LogNoop, raft.LogBarrier:
		return nil
	case raft.LogConfiguration:
		if _, err := decodeConfiguration(shard, entry.Data); err != nil {
			return fmt.Errorf("entry %d: %w", entry.Index, err)
		}
		return nil
	default:
		return fmt.Errorf("entry %d: type %d is not known to this release", entry.Index, entry.Type)
	}
}

// EncodeAppendResponse returns the response to an AppendEntries.
func EncodeAppendResponse(m *raft.AppendEntriesResponse) []byte {
	out := append(make([]byte, 0, 24), wire.Format)
	out = binary.AppendUvarint(binary.AppendUvarint(out, m.Term), m.LastLog)
	return wire.AppendBool(wire.AppendBool(out, m.Success), m.NoRetryBackoff)
}

// DecodeAppendResponse reads what EncodeAppendResponse wrote.
func DecodeAppendResponse(data []byte, m *raft.AppendEntriesResponse) error {
	in := wire.NewReader(data)
	in.Format()
	m.Term, m.LastLog, m.Success, m.NoRetryBackoff = in.Uvarint(), in.Uvarint(), in.Bool(), in.Bool()
	return in.Done("append entries response")
}

// IsHeartbeat distinguishes the library's heartbeats from its appends.
func IsHeartbeat(m *raft.AppendEntriesRequest) bool {
	return len(m.Entries) == 0 && m.PrevLogEntry == 0 && m.LeaderCommitIndex == 0
}
