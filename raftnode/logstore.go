package raftnode

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/quorate-db/quorate/internal/reread"
	"github.com/quorate-db/quorate/raftnode/raftlog"
)

const (
	// readPatience is how long a replica waits for a read error of its log to pass, and readAgain the
	// pause between two attempts.
	readPatience = time.Minute
	readAgain    = 500 * time.Millisecond
)

// keyCurrentTerm is where the library keeps its term.
var keyCurrentTerm = []byte("CurrentTerm")

// logStore stands between the library and a replica's log, which is guarded: a
// write that does not return makes a leader mute (R13), and one that fails ends the
// replica (R12). A failed sync is never repeated, because a second one may succeed
// without having written anything.
type logStore struct {
	*raftlog.Guarded
	inner LogStore
	r     *Replica
	size  logSize

	// lenient: a run of Raft has begun. Where an error would make the library panic, the
	// replica is first made mute and then reports success, so that the run ends in order
	// without sending anything more.
	lenient  atomic.Bool
	own      ownWrite
	sideline sideline
	// voteTerm is the term of a vote whose candidate is not stored yet. Only the library's main loop
	// votes.
	voteTerm uint64
}

var (
	_ raft.LogStore          = (*logStore)(nil)
	_ raft.StableStore       = (*logStore)(nil)
	_ raft.MonotonicLogStore = (*logStore)(nil)
)

func newLogStore(r *Replica, inner LogStore) *logStore {
	s := &logStore{inner: inner, r: r}
	if r.record.Kind == Durable {
		s.size.budget = r.host.logs
	}
	s.size.open(inner)
	hooks := &r.host.opts.Hooks
	s.Guarded = raftlog.Guard(inner, raftlog.GuardOptions{
		Deadline: r.host.opts.Timing.WriteDeadline,
		// The library truncates the log concurrently with its main loop, which continues
		// meanwhile.
		OnStall: func(op raftlog.Op) {
			if op != raftlog.OpDeleteRange {
				r.stalled(true)
			}
		},
		OnResume: func(op raftlog.Op, _ time.Duration) {
			if op != raftlog.OpDeleteRange {
				r.stalled(false)
			}
		},
		OnError: func(err error) { r.fail(storageFailed, fmt.Errorf("write to the Raft log: %w", err)) },
		OnWrite: func(w raftlog.Write) {
			if hooks.Synced != nil && w.Op == raftlog.OpStoreLogs && w.Err == nil {
				hooks.Synced(r.id, w.Entries, int(w.Bytes), w.Took)
			}
		},
	})
	return s
}

// GetLog reads an entry. The library panics if it cannot read an entry that it must apply, so a
// failed read ends the replica and returns an entry without effect.
func (s *logStore) GetLog(index uint64, out *raft.Log) error {
	if l := s.own.running(); l != nil && l.Index == index {
		*out = *l
		return nil
	}
	err := s.patiently(func() error { return s.inner.GetLog(index, out) })
	if err == nil || errors.Is(err, raft.ErrLogNotFound) || !s.lenient.Load() {
		return err
	}
	s.r.fail(replicaFailed, fmt.Errorf("read Raft log entry %d: %w", index, err))
	*out = raft.Log{Index: index, Type: raft.LogNoop}
	return nil
}

// Get reads a stable value.
func (s *logStore) Get(key []byte) (value []byte, err error) {
	err = s.patiently(func() error { value, err = s.inner.Get(key); return err })
	return value, err
}

// GetUint64 reads a stable number.
func (s *logStore) GetUint64(key []byte) (value uint64, err error) {
	err = s.patiently(func() error { value, err = s.inner.GetUint64(key); return err })
	return value, err
}

// patiently repeats a read while its error may pass, up to readPatience. The replica is mute meanwhile,
// as if its disk hung (R13).
func (s *logStore) patiently(read func() error) error {
	err := read()
	if err == nil || !reread.MayPass(err) {
		return err
	}
	s.r.log.Warn("cannot read the Raft log; trying again", "err", err)
	s.r.standBack()
	defer s.r.comeBack()
	for began := time.Now(); reread.MayPass(err) && time.Since(began) < readPatience; err = read() {
		select {
		case <-time.After(readAgain):
		case <-s.r.ctx.Done():
			return err
		}
	}
	return err
}

// StoreLog appends an entry.
func (s *logStore) StoreLog(l *raft.Log) error { return s.StoreLogs([]*raft.Log{l}) }

// StoreLogs appends entries. They are on disk when it returns, except for one with commands of this
// leader, which its followers receive at the same time.
func (s *logStore) StoreLogs(logs []*raft.Log) error {
	s.own.wait(math.MaxUint64)
	if len(logs) == 1 && s.proposed(logs[0]) {
		s.own.start(logs[0], func() error { return s.append(logs) })
		return nil
	}
	return s.append(logs)
}

// proposed reports whether an entry has commands, and this replica leads and appends it. Only the
// library's main loop appends entries, and it has become a follower before it appends those of
// another leader. Configurations are in force as soon as they are in the log, so they do not count.
func (s *logStore) proposed(l *raft.Log) bool {
	inst := s.r.inst.Load()
	return l.Type == raft.LogCommand && inst != nil && inst.raft.State() == raft.Leader
}

func (s *logStore) append(logs []*raft.Log) error {
	began := s.r.host.disk.begin()
	err := s.Guarded.StoreLogs(logs)
	s.r.host.disk.end(began)
	if err == nil && len(logs) > 0 {
		s.size.append(logs)
		s.r.appended(logs[len(logs)-1])
	}
	return err
}

// LastIndex returns the index of the last entry.
func (s *logStore) LastIndex() (uint64, error) {
	if l := s.own.running(); l != nil {
		return l.Index, nil
	}
	return s.Guarded.LastIndex()
}

// DeleteRange deletes entries at either end of the log.
func (s *logStore) DeleteRange(from, to uint64) error {
	s.own.wait(math.MaxUint64)
	if err := s.r.shortening(from, to); err != nil {
		return err
	}
	s.size.remove(from, to)
	return s.Guarded.DeleteRange(from, to)
}

// SetUint64 stores the term. The library panics if it cannot do that, also when it starts. The term of a
// vote is kept until the candidate follows: see Set.
func (s *logStore) SetUint64(key []byte, value uint64) error {
	if bytes.Equal(key, keyLastVoteTerm) {
		s.voteTerm = value
		return nil
	}
	began := s.r.host.disk.begin()
	err := s.Guarded.SetUint64(key, value)
	s.r.host.disk.end(began)
	if err != nil && bytes.Equal(key, keyCurrentTerm) {
		return nil
	}
	return err
}

// Set stores the candidate of a vote, and then the term that the library has passed before. In the other
// order, a crash in between would give the vote of the new term to an earlier candidate
// (hashicorp/raft #661). In this order it leaves a wrong vote in a term that has ended.
func (s *logStore) Set(key, value []byte) error {
	if bytes.Equal(key, keyLastVoteCand) && string(value) == string(raftID(s.r.id)) {
		if err := s.r.checkOwnVote(); err != nil {
			return err
		}
	}
	defer s.r.host.disk.end(s.r.host.disk.begin())
	if err := s.Guarded.Set(key, value); err != nil || !bytes.Equal(key, keyLastVoteCand) {
		return err
	}
	if err := s.Guarded.SetUint64(keyLastVoteTerm, s.voteTerm); err != nil {
		return err
	}
	s.r.host.marks.change(s.r.id, func(k *mark) { k.voted = max(k.voted, s.voteTerm) })
	return nil
}

// close waits for writes and hooks, and closes the log.
func (s *logStore) close() error {
	s.own.wait(math.MaxUint64)
	s.Wait()
	s.size.remove(0, math.MaxUint64)
	return s.inner.Close()
}
