package raftnode

import (
	"cmp"
	"errors"
	"sync"
	"time"

	"github.com/quorate-db/quorate/internal/task"
	"github.com/quorate-db/quorate/kv"
)

// saveRetry is the pause after a state that could not be written to disk.
const saveRetry = 5 * time.Second

// saves is what became of the attempts to write the machine's state to disk (R15).
type saves struct {
	mu    sync.Mutex
	err   error     // why the last attempt failed; nil if it did not
	since time.Time // of the first failure in a row
	next  time.Time // no attempt is due before
}

// due reports whether an attempt may be made.
func (s *saves) due(now time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return !now.Before(s.next)
}

// abandoned reports whether the last attempt failed and none has followed for long. That happens if
// there was no room for the leader's snapshot, and the replica then caught up from a log.
func (s *saves) abandoned(now time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.err != nil && now.Sub(s.next) > 5*saveRetry
}

// problem returns that the state is not on disk, nil if it is.
func (s *saves) problem() *kv.Problem {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err == nil {
		return nil
	}
	return &kv.Problem{Code: "state-not-saved", Severity: kv.SeverityWarning, SinceMs: s.since.UnixMilli(),
		Summary: "its state cannot be written to disk: " + s.err.Error(),
		Help:    "free space on the node's disk: it is tried again every few seconds"}
}

// problem returns what is wrong with a replica that runs nevertheless, nil for nothing.
func (r *Replica) problem() *kv.Problem {
	p := r.saves.problem()
	if behind := roomProblem(r.standing.get().RefusingSince()); behind != nil {
		p = behind
	}
	if stuck := r.proposer.queue.problem(); stuck != nil {
		p = stuck
	}
	if c, cut := r.standing.get().Cut(); cut {
		p = cutProblem(c)
	}
	if p = cmp.Or(r.repair.problem(), doubter{r}.problem(), p); p != nil {
		p.Node, p.Shard = r.id.Node, r.id.Shard
	}
	return p
}

// saved records the end of an attempt to write the state as of an applied record. Only
// the first of several failures is logged.
func (r *Replica) saved(a kv.Applied, err error) {
	s := &r.saves
	s.mu.Lock()
	failedBefore := s.err != nil
	s.err, s.next = err, time.Time{}
	if err != nil {
		now := time.Now()
		s.next = now.Add(saveRetry)
		if !failedBefore {
			s.since = now
		}
	}
	s.mu.Unlock()
	if err == nil {
		r.snaps.flushedTo(a)
	}
	switch {
	case err != nil && !failedBefore:
		r.log.Error("cannot write the state to disk; keeping the log and trying again", "err", err)
	case err == nil && failedBefore:
		r.log.Info("the state is on disk again", "index", a.Index)
	}
}

// saveInstalled writes a state to disk that has just replaced another. It repeats until
// it succeeds: the log does not lead up to that state, so Raft cannot run before.
func (r *Replica) saveInstalled() error {
	for {
		applied := r.machine.Applied()
		var err error
		if r.record.Kind == InMemory {
			err = r.keepImage()
		} else {
			err = r.machine.Flush()
		}
		r.saved(applied, err)
		if err == nil {
			return nil
		}
		if !task.Pause(r.ctx, saveRetry) {
			return errors.Join(r.ctx.Err(), err)
		}
	}
}

// keepImage writes the state of a machine in memory to a snapshot file.
func (r *Replica) keepImage() error {
	image, err := r.machine.Image()
	if err != nil {
		return err
	}
	return errors.Join(r.files.write(image), image.Close())
}
