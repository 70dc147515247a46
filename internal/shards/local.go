package shards

import (
	"context"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/raftnode"
)

// localShards is this node's replicas as the router uses them.
type localShards struct {
	host        *raftnode.Host
	loads       *loads
	revocations *revocations
	admit       func(*raftnode.Replica, []byte) error
}

func (l localShards) Propose(ctx context.Context, shard kv.ShardID, command []byte, versions uint32) ([]byte, error) {
	r, err := l.replicaFor(shard, command)
	if err != nil {
		return nil, err
	}
	answer, err := r.Propose(ctx, command, versions)
	if err == nil {
		l.loads.of(shard).wrote(command, versions)
	}
	return answer, err
}

func (l localShards) ProposeAfter(ctx context.Context, shard kv.ShardID, command []byte, versions uint32, after kv.Version) ([]byte, error) {
	return l.ProposeCommand(ctx, shard, kv.EntryCommand{Data: command, Versions: versions, Format: kv.EntryFormatTransactions}, after)
}

func (l localShards) ProposeCommand(ctx context.Context, shard kv.ShardID, command kv.EntryCommand, after kv.Version) ([]byte, error) {
	// Without after, the command begins a transaction. A transaction over shards that has begun
	// may end on a full disk, because others wait for its locks.
	r, err := l.replica(shard)
	if after == 0 {
		r, err = l.replicaFor(shard, command.Data)
	}
	if err != nil {
		return nil, err
	}
	answer, err := l.revocations.propose(ctx, r, command, after)
	if err == nil {
		l.loads.of(shard).wrote(command.Data, command.Versions)
	}
	return answer, err
}

func (l localShards) CloseThrough(ctx context.Context, shard kv.ShardID, through kv.Version, command []byte) (bool, error) {
	r, err := l.replica(shard)
	if err != nil {
		return false, err
	}
	return r.CloseThrough(ctx, through, command)
}

// replica returns the replica of a data shard.
func (l localShards) replica(shard kv.ShardID) (*raftnode.Replica, error) {
	r, ok := l.host.Replica(shard)
	if !ok {
		return nil, noReplica(shard)
	}
	if _, ok := r.Machine().(Machine); !ok {
		return nil, noReplica(shard) // the meta shard holds no keys
	}
	return r, nil
}

// replicaFor is replica for the command of a new request. It returns an error if this node leads the
// shard and the disks have no room for the command.
func (l localShards) replicaFor(shard kv.ShardID, command []byte) (*raftnode.Replica, error) {
	r, err := l.replica(shard)
	if err != nil {
		return nil, err
	}
	if leader, _ := r.Leader(); leader == r.ID().Node { // if this node does not lead, the replica's answer names the leader
		err = l.admit(r, command)
	}
	return r, err
}

func (l localShards) ReadIndex(ctx context.Context, shard kv.ShardID) error {
	r, ok := l.host.Replica(shard)
	if !ok {
		return noReplica(shard)
	}
	return r.ReadIndex(ctx)
}

func (l localShards) Read(shard kv.ShardID, req *kvpb.ReadRequest) (*kvpb.ReadResponse, error) {
	r, ok := l.host.Replica(shard)
	if !ok {
		return nil, noReplica(shard)
	}
	m, ok := r.Machine().(Machine)
	if !ok {
		return nil, noReplica(shard) // the meta shard holds no keys
	}
	l.loads.of(shard).read(req)
	resp := m.Read(req)
	if req.Leases != nil { // the applied time stands still while nothing is written
		resp.NowMs = max(resp.NowMs, r.NowMs())
	}
	if resp.Status == kvpb.Status_STATUS_CORRUPT && r.Repair() { // the router tries again, soon at another replica
		return nil, kv.Errorf(kv.CodeUnavailable, kv.OutcomeNone, "the replica of shard %s on node %s is damaged: %s", shard, r.ID().Node, resp.Detail)
	}
	return resp, nil
}

func (l localShards) Leader(shard kv.ShardID) (kv.NodeID, bool) {
	r, ok := l.host.Replica(shard)
	if !ok {
		return 0, false
	}
	leader, known := r.Leader()
	if known && leader != r.ID().Node && l.host.SlowDisk() > 0 {
		return 0, false // the replica lags, so reads do not wait for it
	}
	return leader, known
}

func (l localShards) AwaitRecent(ctx context.Context, shard kv.ShardID, bound time.Duration) error {
	r, ok := l.host.Replica(shard)
	if !ok {
		return noReplica(shard)
	}
	return r.AwaitRecent(ctx, bound)
}

func (l localShards) AwaitApplied(ctx context.Context, shard kv.ShardID, index uint64) error {
	r, ok := l.host.Replica(shard)
	if !ok {
		return noReplica(shard)
	}
	return r.WaitApplied(ctx, index)
}

func noReplica(shard kv.ShardID) error {
	return &kv.Error{Code: kv.CodeNoReplica, Outcome: kv.OutcomeNotApplied, Shard: shard, Detail: "this node holds no replica of shard " + shard.String()}
}
