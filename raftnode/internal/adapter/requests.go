package adapter

import (
	"errors"
	"time"

	"github.com/hashicorp/raft"

	"github.com/quorate-db/quorate/kv"
)

// The requests of this file block until Raft responds. Call them between Begin and End.

// Pending is an entry that Raft has been given. The zero value is none.
type Pending struct {
	id     kv.ServerID
	future raft.ApplyFuture
}

// Apply hands an entry to Raft. It waits only for room in Raft's queue.
func (i *Instance) Apply(data []byte) Pending { return Pending{i.id, i.raft.Apply(data, 0)} }

// Wait returns the machine's result for the entry.
func (p Pending) Wait() (*kv.EntryResult, error) {
	if err := p.future.Error(); err != nil {
		return nil, raftError(p.id, err, p.future.Index())
	}
	if result, ok := p.future.Response().(*kv.EntryResult); ok {
		return result, nil
	}
	// The entry is committed, and the other replicas will apply it.
	return nil, withShard(p.id, kv.Errorf(kv.CodeOutcomeUnknown, kv.OutcomeUnknown, "replica %s: the state machine failed", p.id))
}

// AddNonvoter commits a configuration with a new member. timeout bounds the wait for Raft's queue.
func (i *Instance) AddNonvoter(id kv.ServerID, timeout time.Duration) error {
	return i.await(i.raft.AddNonvoter(raftID(id), raftAddress(id), 0, timeout))
}

// AddVoter commits a configuration in which a member votes.
func (i *Instance) AddVoter(id kv.ServerID, timeout time.Duration) error {
	return i.await(i.raft.AddVoter(raftID(id), raftAddress(id), 0, timeout))
}

// Remove commits a configuration without a member.
func (i *Instance) Remove(id kv.ServerID, timeout time.Duration) error {
	return i.await(i.raft.RemoveServer(raftID(id), 0, timeout))
}

func (i *Instance) await(future raft.IndexFuture) error {
	if err := future.Error(); err != nil {
		return raftError(i.id, err, future.Index())
	}
	return nil
}

// Transfer hands leadership to a voter.
func (i *Instance) Transfer(to kv.ServerID) error {
	i.transport.asleep.wake(func(*sleeper) bool { return true })
	return i.raft.LeadershipTransferToServer(raftID(to), raftAddress(to)).Error()
}

// Flush has the machine write its state to disk, unless nothing is new.
func (i *Instance) Flush() error {
	if err := i.raft.Snapshot().Error(); !errors.Is(err, raft.ErrNothingNewToSnapshot) {
		return err
	}
	return nil
}
