package shards

import (
	"context"
	"io"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/meta"
	"github.com/quorate-db/quorate/raftnode"
)

// MetaMachine is the meta shard's state machine as raftnode wants it.
type MetaMachine struct{ *meta.Machine }

// Image implements raftnode.StateMachine.
func (m MetaMachine) Image() (raftnode.Image, error) { return m.Machine.Image() }

// Stage implements raftnode.StateMachine.
func (m MetaMachine) Stage(r io.Reader) (raftnode.Staged, error) { return m.Machine.Stage(r) }

// metaReplica is this node's replica of the meta shard, if it has one yet.
type metaReplica struct{ host *raftnode.Host }

func (m metaReplica) Status() (kv.ReplicaStatus, bool) {
	r, ok := m.host.Replica(kv.MetaShard)
	if !ok {
		return kv.ReplicaStatus{}, false
	}
	return r.Status(), true
}

func (m metaReplica) IsLeader() bool {
	status, ok := m.Status()
	return ok && status.LeaderReady
}

func (m metaReplica) Leader() kv.NodeID {
	r, ok := m.host.Replica(kv.MetaShard)
	if !ok {
		return 0
	}
	leader, _ := r.Leader()
	return leader
}

func (m metaReplica) with(do func(*raftnode.Replica) error) error {
	r, ok := m.host.Replica(kv.MetaShard)
	if !ok {
		return noReplica(kv.MetaShard)
	}
	return do(r)
}

func (m metaReplica) Propose(ctx context.Context, data []byte) (answer []byte, err error) {
	err = m.with(func(r *raftnode.Replica) error {
		answer, err = r.Propose(ctx, data, 1)
		return err
	})
	return answer, err
}

func (m metaReplica) ReadIndex(ctx context.Context) error {
	return m.with(func(r *raftnode.Replica) error { return r.ReadIndex(ctx) })
}

func (m metaReplica) AddNonvoter(ctx context.Context, server kv.ServerID) error {
	return m.with(func(r *raftnode.Replica) error { return r.AddNonvoter(ctx, server) })
}

func (m metaReplica) Promote(ctx context.Context, server kv.ServerID) error {
	return m.with(func(r *raftnode.Replica) error { return r.Promote(ctx, server) })
}

func (m metaReplica) Remove(ctx context.Context, server kv.ServerID) error {
	return m.with(func(r *raftnode.Replica) error { return r.Remove(ctx, server) })
}
