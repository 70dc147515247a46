package adapter

import (
	"errors"
	"fmt"
	"io"

	"github.com/hashicorp/raft"

	"github.com/quorate-db/quorate/kv"
)

// snapshotID names the only snapshot: the state itself.
const snapshotID = "state"

// machine adapts a Machine to the library. As a raft.BatchingFSM it also receives the configurations, which
// the Machine stores with its applied index (R9). As a raft.SnapshotStore it stores nothing: the snapshot is
// the flushed state, and a follower is sent the current one.
type machine struct {
	Machine
	id      kv.ServerID
	log     *Log
	delayed *backpressure
}

var (
	_ raft.BatchingFSM   = machine{}
	_ raft.SnapshotStore = machine{}
)

// ApplyBatch applies committed entries. The response to an entry that was not applied is nil.
func (m machine) ApplyBatch(logs []*raft.Log) []any {
	if len(logs) > 0 {
		awaitOwnWrite(&m.log.own, logs[len(logs)-1].Index)
		defer m.delayed.advance(logs[len(logs)-1].Index)
	}
	responses := make([]any, len(logs))
	results := m.Machine.Apply(DecodeEntries(m.id.Shard, logs))
	for i := range results {
		responses[i] = &results[i]
	}
	return responses
}

// DecodeEntries decodes commands and configurations, up to the first that does not decode.
func DecodeEntries(shard kv.ShardID, logs []*Entry) ([]kv.Entry, error) {
	entries := make([]kv.Entry, 0, len(logs))
	for _, l := range logs {
		e, err := machineEntry(shard, l)
		if err != nil {
			return entries, err
		}
		entries = append(entries, e)
	}
	return entries, nil
}

func machineEntry(shard kv.ShardID, l *raft.Log) (kv.Entry, error) {
	switch l.Type {
	case raft.LogCommand:
		return kv.DecodeEntry(l.Index, l.Term, l.Data)
	case raft.LogConfiguration:
		if _, err := decodeConfiguration(shard, l.Data); err != nil {
			return kv.Entry{}, fmt.Errorf("log entry %d: %w", l.Index, err)
		}
		return kv.Entry{Index: l.Index, Term: l.Term, Config: l.Data}, nil
	default:
		return kv.Entry{}, fmt.Errorf("log entry %d: unexpected type %s", l.Index, l.Type)
	}
}

// Apply applies one entry. The library calls ApplyBatch instead.
func (m machine) Apply(l *raft.Log) any { return m.ApplyBatch([]*raft.Log{l})[0] }

// Restore is never called: the replica installs snapshots while Raft is stopped (R11), and Raft
// is configured not to restore at start (R9).
func (m machine) Restore(rc io.ReadCloser) error {
	return errors.Join(errors.New("restore inside Raft"), rc.Close())
}

// Snapshot starts a flush.
func (m machine) Snapshot() (raft.FSMSnapshot, error) {
	f, err := m.BeginFlush()
	if err != nil {
		return nil, err
	}
	return flush{f}, nil
}

type flush struct{ Flush }

func (f flush) Persist(raft.SnapshotSink) error { return f.Flush.Persist() }

// List returns the state that is known to be on disk.
func (m machine) List() ([]*raft.SnapshotMeta, error) {
	flushed := m.Flushed()
	if flushed.Index == 0 {
		return nil, nil
	}
	meta, err := m.metaOf(flushed)
	if err != nil {
		return nil, err
	}
	return []*raft.SnapshotMeta{meta}, nil
}

// Open returns the current state. Its size is not known beforehand; the receiver counts.
func (m machine) Open(string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	applied, data, err := m.OpenImage()
	if err != nil {
		return nil, nil, err
	}
	meta, err := m.metaOf(applied)
	if err != nil {
		return nil, nil, errors.Join(err, data.Close())
	}
	return meta, data, nil
}

// metaOf describes the state at an applied record.
func (m machine) metaOf(a kv.Applied) (*raft.SnapshotMeta, error) {
	c, err := decodeConfiguration(m.id.Shard, a.Config)
	if err != nil {
		return nil, fmt.Errorf("replica %s: state at %d: %w", m.id, a.Index, err)
	}
	return &raft.SnapshotMeta{
		Version: raft.SnapshotVersionMax, ID: snapshotID, Index: a.Index, Term: a.Term,
		Configuration: c, ConfigurationIndex: a.ConfigIndex,
	}, nil
}

// Create returns the object that the library passes to Persist.
func (machine) Create(raft.SnapshotVersion, uint64, uint64, raft.Configuration, uint64, raft.Transport) (raft.SnapshotSink, error) {
	return noSink{}, nil
}

// noSink stays empty: Flush.Persist stores the state.
type noSink struct{}

func (noSink) Write([]byte) (int, error) { return 0, errors.New("the state is the snapshot") }
func (noSink) Close() error              { return nil }
func (noSink) Cancel() error             { return nil }
func (noSink) ID() string                { return snapshotID }
