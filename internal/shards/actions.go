package shards

import (
	"context"
	"fmt"

	"golang.org/x/time/rate"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement"
	"github.com/quorate-db/quorate/raftnode"
)

// controlActions carries out the control plane's decisions about a shard through this node's
// replica of it (docs/internals/decisions/0011).
type controlActions struct{ set *Set }

var _ placement.Actions = controlActions{}

// replica returns this node's replica of a data shard and its machine.
func (a controlActions) replica(shard kv.ShardID) (*raftnode.Replica, Machine, error) {
	r, ok := a.set.host.Replica(shard)
	if !ok {
		return nil, Machine{}, noReplica(shard)
	}
	m, ok := r.Machine().(Machine)
	if !ok {
		return nil, Machine{}, kv.Errorf(kv.CodeInvalid, kv.OutcomeNotApplied, "shard %s has no keys", shard)
	}
	return r, m, nil
}

// leader is replica, if that leads its shard.
func (a controlActions) leader(shard kv.ShardID) (*raftnode.Replica, Machine, error) {
	r, m, err := a.replica(shard)
	if err != nil {
		return nil, Machine{}, err
	}
	switch s := r.Status(); {
	case s.Role != kv.RoleLeader:
		e := kv.Errorf(kv.CodeNotLeader, kv.OutcomeNotApplied, "node %s does not lead shard %s", a.set.self, shard)
		e.Shard, e.Leader = shard, s.Leader
		return nil, Machine{}, e
	case !s.LeaderReady:
		e := kv.Errorf(kv.CodeUnavailable, kv.OutcomeNotApplied, "shard %s: its leader has just been elected", shard)
		e.Shard = shard
		return nil, Machine{}, e
	}
	return r, m, nil
}

// movable returns the leader of a shard whose members may change. Those of a shard that is
// about to be absorbed may not.
func (a controlActions) movable(shard kv.ShardID) (*raftnode.Replica, error) {
	r, m, err := a.leader(shard)
	if err != nil {
		return nil, err
	}
	if index, into := m.Frozen(); index > 0 {
		return nil, conflict(shard, "it is frozen, to be absorbed by shard %s", into)
	}
	return r, nil
}

func conflict(shard kv.ShardID, format string, args ...any) *kv.Error {
	e := kv.Errorf(kv.CodeConflict, kv.OutcomeNotApplied, "shard "+shard.String()+": "+format, args...)
	e.Shard = shard
	return e
}

// AddNonvoter implements placement.Actions.
func (a controlActions) AddNonvoter(ctx context.Context, shard kv.ShardID, server kv.ServerID) error {
	r, err := a.movable(shard)
	if err != nil {
		return err
	}
	return r.AddNonvoter(ctx, server)
}

// Promote implements placement.Actions.
func (a controlActions) Promote(ctx context.Context, shard kv.ShardID, server kv.ServerID) error {
	r, err := a.movable(shard)
	if err != nil {
		return err
	}
	return r.Promote(ctx, server)
}

// Remove implements placement.Actions.
func (a controlActions) Remove(ctx context.Context, shard kv.ShardID, server kv.ServerID) error {
	r, err := a.movable(shard)
	if err != nil {
		return err
	}
	return r.Remove(ctx, server)
}

// Members implements placement.Actions. The configuration that the machine has applied is
// committed, and the read index shows that it is current.
func (a controlActions) Members(ctx context.Context, shard kv.ShardID) ([]kv.Member, uint64, error) {
	r, _, err := a.leader(shard)
	if err != nil {
		return nil, 0, err
	}
	if err := r.ReadIndex(ctx); err != nil {
		return nil, 0, err
	}
	return r.AppliedMembers()
}

// Destroy implements placement.Actions. The shard may have been absorbed by its neighbour, whose new
// state has to be on disk first: after a crash, the neighbour may have to absorb this replica again.
func (a controlActions) Destroy(ctx context.Context, id kv.ServerID) error {
	if err := a.set.db.Flush(); err != nil {
		return fmt.Errorf("destroy %s: %w", id, err)
	}
	if err := a.set.host.Destroy(ctx, id); err != nil {
		return err
	}
	if _, there := a.set.host.Replica(id.Shard); !there {
		a.set.loads.Forget(id.Shard)
	}
	return nil
}

// A limit below snapshotRateMin could keep a move from ever finishing; snapshotBurst is one
// message of a snapshot.
const (
	snapshotRateMin = 256 << 10
	snapshotBurst   = 256 << 10
)

// newSnapshotRate returns a limiter without a limit.
func newSnapshotRate() *rate.Limiter { return rate.NewLimiter(rate.Inf, snapshotBurst) }

// SnapshotRate implements placement.Actions.
func (a controlActions) SnapshotRate(bytesPerSecond int64) {
	limit := rate.Limit(max(bytesPerSecond, snapshotRateMin))
	if bytesPerSecond <= 0 {
		limit = rate.Inf
	}
	a.set.snapshotRate.SetLimit(limit)
}
