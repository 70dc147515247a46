package adapter

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/raftlog"
)

// Entry is an entry of a Raft log.
type Entry = raft.Log

// The types of entries that package raftnode reads or writes.
const (
	EntryCommand       = raft.LogCommand
	EntryConfiguration = raft.LogConfiguration
	EntryNoop          = raft.LogNoop
)

// The keys under which the library keeps its term and its last vote.
var (
	KeyCurrentTerm  = []byte("CurrentTerm")
	KeyLastVoteTerm = []byte("LastVoteTerm")
	KeyLastVoteCand = []byte("LastVoteCand")
)

// Store is a replica's log and votes. A write that fails has made the replica mute (R12).
type Store interface {
	raftlog.ReplicaStore
	// ReadFailed makes the replica mute for good.
	ReadFailed(error)
	// MayVoteForSelf returns an error if the replica must not store a vote for itself.
	MayVoteForSelf() error
	// Voted is called when a vote is on disk.
	Voted(term uint64)
}

// Log stands between the library and a Store. It outlives instances.
type Log struct {
	Store
	id    kv.ServerID
	owner atomic.Pointer[Instance] // nil unless one runs
	// started is set once an instance has read what it starts from. From then on, an error that would make
	// the library panic is reported as a success: the replica is mute, and the run ends in order.
	started atomic.Bool
	own     ownWrite
	// voteTerm is the term of a vote whose candidate is not stored yet. Only the library's main loop
	// votes.
	voteTerm uint64
}

var _ raft.MonotonicLogStore = (*Log)(nil)

// NewLog returns the Log of a replica.
func NewLog(id kv.ServerID, store Store) *Log { return &Log{Store: store, id: id} }

// Reset waits for the last write of an instance that has ended. Read errors are returned again until the
// next one has started.
func (s *Log) Reset() {
	s.AwaitWrite()
	s.started.Store(false)
}

// Started reports whether an instance has started since Reset.
func (s *Log) Started() bool { return s.started.Load() }

// AwaitWrite returns when no entry is being written in the background.
func (s *Log) AwaitWrite() { s.own.wait(math.MaxUint64) }

// GetLog reads an entry. The library panics if it cannot read an entry that it must apply, so a
// failed read ends the replica and returns an entry without effect.
func (s *Log) GetLog(index uint64, out *raft.Log) error {
	if l := s.own.running(); l != nil && l.Index == index {
		*out = *l
		return nil
	}
	err := s.Store.GetLog(index, out)
	if err == nil || errors.Is(err, raft.ErrLogNotFound) || !s.Started() {
		return err
	}
	s.ReadFailed(fmt.Errorf("read Raft log entry %d: %w", index, err))
	*out = raft.Log{Index: index, Type: raft.LogNoop}
	return nil
}

// StoreLog appends an entry.
func (s *Log) StoreLog(l *raft.Log) error { return s.StoreLogs([]*raft.Log{l}) }

// StoreLogs appends entries. They are on disk when it returns, except for one with commands of this
// leader, which its followers receive at the same time.
func (s *Log) StoreLogs(logs []*raft.Log) error {
	if inst := s.owner.Load(); inst != nil && len(logs) > 0 {
		inst.transport.asleep.appending(logs[len(logs)-1].Index)
	}
	s.AwaitWrite()
	if len(logs) == 1 && s.proposed(logs[0]) {
		s.own.start(logs[0], func() error { return s.Store.StoreLogs(logs) })
		return nil
	}
	return s.Store.StoreLogs(logs)
}

// proposed reports whether an entry has commands, and this replica leads and appends it. Only the
// library's main loop appends entries, and it has become a follower before it appends those of
// another leader. Configurations are in force as soon as they are in the log, so they do not count.
func (s *Log) proposed(l *raft.Log) bool {
	inst := s.owner.Load()
	return l.Type == raft.LogCommand && inst != nil && inst.raft.State() == raft.Leader
}

// LastIndex returns the index of the last entry.
func (s *Log) LastIndex() (uint64, error) {
	if l := s.own.running(); l != nil {
		return l.Index, nil
	}
	return s.Store.LastIndex()
}

// DeleteRange deletes entries at either end of the log.
func (s *Log) DeleteRange(from, to uint64) error {
	s.AwaitWrite()
	return s.Store.DeleteRange(from, to)
}

// Term returns the term that is stored under a key, zero if none is.
func (s *Log) Term(key []byte) (uint64, error) {
	value, err := s.GetUint64(key)
	if err != nil && err.Error() == "not found" { // the library compares the text, too
		return 0, nil
	}
	return value, err
}

// SetUint64 stores the term. The library panics if it cannot do that, also when it starts. The term of a
// vote is kept until the candidate follows: see Set.
func (s *Log) SetUint64(key []byte, value uint64) error {
	if bytes.Equal(key, KeyLastVoteTerm) {
		s.voteTerm = value
		return nil
	}
	if err := s.Store.SetUint64(key, value); !bytes.Equal(key, KeyCurrentTerm) {
		return err
	}
	return nil
}

// Set stores the candidate of a vote, and then the term that the library has passed before. In the other
// order, a crash in between would give the vote of the new term to an earlier candidate
// (hashicorp/raft #661). In this order it leaves a wrong vote in a term that has ended.
func (s *Log) Set(key, value []byte) error {
	if !bytes.Equal(key, KeyLastVoteCand) {
		return s.Store.Set(key, value)
	}
	if string(value) == string(raftID(s.id)) {
		if err := s.MayVoteForSelf(); err != nil {
			return err
		}
	}
	if err := s.Store.Set(key, value); err != nil {
		return err
	}
	if err := s.Store.SetUint64(KeyLastVoteTerm, s.voteTerm); err != nil {
		return err
	}
	s.Voted(s.voteTerm)
	return nil
}
