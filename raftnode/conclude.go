package raftnode

import (
	"context"
	"fmt"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/internal/adapter"
)

// concludeBatch bounds the entries that are applied together.
const concludeBatch = 256

// Conclude stops Raft for good and applies the rest of the log, whether or not it was committed.
// Call it only if the shard has lost its majority and another shard is to take over the state.
// It refuses (kv.CodeConflict) while the replica knows a leader. It may be repeated.
func (r *Replica) Conclude(ctx context.Context) error {
	done := make(chan error, 1)
	if !r.enqueue(func() { done <- r.conclude() }) {
		return r.errStopped()
	}
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return r.errWaited(ctx, "apply the rest of the log")
	case <-r.supervisorDone:
		return r.errStopped()
	}
}

// conclude is run by the supervisor.
func (r *Replica) conclude() error {
	switch leader, led := r.leader(); {
	case r.gone():
		return nil
	case r.failure() != nil:
		return r.errStopped()
	case led:
		return withShard(r.id, kv.Errorf(kv.CodeConflict, kv.OutcomeNotApplied, "shard %s has a leader: %s", r.id.Shard, leader))
	}
	if err := r.stopInstance(restartStopTimeout); err != nil {
		r.fail(replicaFailed, err)
		return err
	}
	if err := applyRest(r.store); err != nil {
		r.fail(replicaFailed, err)
		return err
	}
	r.giveUp(ErrGone)
	return nil
}

// applyRest applies what the log has beyond the state, while Raft does not run.
func (s *logStore) applyRest() error {
	r := s.r
	s.AwaitWrite()
	last, err := s.LastIndex()
	if err != nil {
		return err
	}
	for next := r.machine.Applied().Index + 1; next <= last; {
		var logs []*adapter.Entry
		for ; next <= last && len(logs) < concludeBatch; next++ {
			l := &adapter.Entry{}
			if err := s.GetLog(next, l); err != nil {
				return fmt.Errorf("replica %s: read Raft log entry %d: %w", r.id, next, err)
			}
			if l.Type == adapter.EntryCommand || l.Type == adapter.EntryConfiguration {
				logs = append(logs, l)
			}
		}
		owner{r: r}.Apply(adapter.DecodeEntries(r.id.Shard, logs))
		if err := r.refusal(r.standing.get().MayApply()); err != nil && !r.gone() {
			return err
		}
	}
	return nil
}
