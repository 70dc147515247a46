package raftnode

import (
	"fmt"
	"math"
	"time"

	"github.com/quorate-db/quorate/internal/reread"
	"github.com/quorate-db/quorate/internal/task"
	"github.com/quorate-db/quorate/raftnode/internal/adapter"
	"github.com/quorate-db/quorate/raftnode/raftlog"
)

const (
	// readRetryMax is how long a replica waits for a read error of its log to pass, and readRetryPause the
	// pause between two attempts.
	readRetryMax   = time.Minute
	readRetryPause = 500 * time.Millisecond
)

// logStore is a replica's log, with the checks and repairs that precede each start of Raft.
type logStore struct {
	*adapter.Log
	guarded guardedLog
	inner   LogStore
	r       *Replica
	size    logSize
}

// guardedLog implements adapter.Store. A write that does not return makes a leader mute (R13), and one
// that fails ends the replica (R12). A failed sync is never repeated, because a second one may succeed
// without having written anything.
type guardedLog struct {
	*raftlog.Guarded
	s *logStore
}

func newLogStore(r *Replica, inner LogStore) *logStore {
	s := &logStore{inner: inner, r: r}
	if r.record.Kind == Durable {
		s.size.budget = r.host.logs
	}
	s.size.open(inner)
	hooks := &r.host.opts.Hooks
	s.guarded.s = s
	s.guarded.Guarded = raftlog.Guard(inner, raftlog.GuardOptions{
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
	s.Log = adapter.NewLog(r.id, s.guarded)
	return s
}

func (g guardedLog) GetLog(index uint64, out *adapter.Entry) error {
	return g.s.retryRead(func() error { return g.s.inner.GetLog(index, out) })
}

func (g guardedLog) Get(key []byte) (value []byte, err error) {
	err = g.s.retryRead(func() error { value, err = g.s.inner.Get(key); return err })
	return value, err
}

func (g guardedLog) GetUint64(key []byte) (value uint64, err error) {
	err = g.s.retryRead(func() error { value, err = g.s.inner.GetUint64(key); return err })
	return value, err
}

func (g guardedLog) StoreLogs(logs []*adapter.Entry) error {
	disk := &g.s.r.host.disk
	began := disk.begin()
	syncing := &g.s.r.proposer.load.syncing
	syncing.Begin()
	err := g.Guarded.StoreLogs(logs)
	syncing.End()
	disk.end(began)
	if err == nil && len(logs) > 0 {
		g.s.size.append(logs)
		g.s.appended(logs[len(logs)-1])
	}
	return err
}

func (g guardedLog) DeleteRange(from, to uint64) error {
	if err := g.s.beforeDelete(from, to); err != nil {
		return err
	}
	g.s.size.remove(from, to)
	return g.Guarded.DeleteRange(from, to)
}

func (g guardedLog) SetUint64(key []byte, value uint64) error {
	defer g.s.r.host.disk.end(g.s.r.host.disk.begin())
	return g.Guarded.SetUint64(key, value)
}

func (g guardedLog) Set(key, value []byte) error {
	defer g.s.r.host.disk.end(g.s.r.host.disk.begin())
	return g.Guarded.Set(key, value)
}

func (g guardedLog) ReadFailed(err error)  { g.s.r.fail(replicaFailed, err) }
func (g guardedLog) MayVoteForSelf() error { return g.s.checkOwnVote() }

func (g guardedLog) Voted(term uint64) {
	g.s.r.host.marks.change(g.s.r.id, func(k *mark) { k.voted = max(k.voted, term) })
}

// retryRead repeats a read while its error may pass, up to readRetryMax. The replica is mute meanwhile,
// as if its disk hung (R13).
func (s *logStore) retryRead(read func() error) error {
	err := read()
	if err == nil || !reread.MayPass(err) {
		return err
	}
	s.r.log.Warn("cannot read the Raft log; trying again", "err", err)
	s.r.suspend()
	defer s.r.unsuspend()
	for began := time.Now(); reread.MayPass(err) && time.Since(began) < readRetryMax; err = read() {
		if !task.Pause(s.r.ctx, readRetryPause) {
			return err
		}
	}
	return err
}

// close waits for writes and hooks, and closes the log.
func (s *logStore) close() error {
	s.AwaitWrite()
	s.guarded.Wait()
	s.size.remove(0, math.MaxUint64)
	return s.inner.Close()
}
