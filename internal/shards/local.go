package shards

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/internal/load"
	"github.com/quorate-db/quorate/internal/proposal"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/raftnode"
)

// Local implements router.Local with this node's replicas.
type Local struct {
	host        *raftnode.Host
	loads       *load.Meter
	revocations *revocations
	admit       func(*raftnode.Replica, *proposal.Proposal) error
	expirer     *expirer
}

// Submit has a shard apply a proposal, and returns the encoded result. It is router.Options.Propose.
// Its steps share one decoding of the command.
func (l Local) Submit(ctx context.Context, shard kv.ShardID, p proposal.Proposal) ([]byte, error) {
	r, err := l.replica(shard)
	if err != nil {
		return nil, err
	}
	// 1. Delete the overdue keys that the command would find.
	if err := l.expirer.expireFor(ctx, shard, &p); err != nil {
		return nil, err
	}
	// 2. Refuse new data if the disks are full. A follower skips this, so that step 4 names the leader.
	if leader, _ := r.Leader(); leader == r.ID().Node && !p.SkipDiskCheck {
		if err := l.admit(r, &p); err != nil {
			return nil, err
		}
	}
	// 3. Refuse a lock that would be in the way of a waiting revocation.
	if refusal := l.revocations.refuseLock(shard, &p); refusal != nil {
		return proto.Marshal(refusal)
	}
	// 4. Append the command to the log, and wait until it is applied.
	result, err := r.ProposeCommand(ctx, p.EntryCommand, p.After)
	if err != nil {
		return nil, err
	}
	// 5. Record revocations that have met a lock, and count the load.
	l.revocations.observe(r, &p, result)
	l.loads.Wrote(shard, &p, result)
	return result, nil
}

func (l Local) Propose(ctx context.Context, shard kv.ShardID, command []byte, versions uint32) ([]byte, error) {
	return l.Submit(ctx, shard, proposal.Proposal{EntryCommand: kv.EntryCommand{Data: command, Versions: versions}})
}

func (l Local) ProposeAfter(ctx context.Context, shard kv.ShardID, data []byte, versions uint32, after kv.Version) ([]byte, error) {
	command := kv.EntryCommand{Data: data, Versions: versions, Format: kv.EntryFormatTransactions}
	return l.Submit(ctx, shard, proposal.Unpack(command, after))
}

func (l Local) CloseThrough(ctx context.Context, shard kv.ShardID, through kv.Version, command []byte) (bool, error) {
	r, err := l.replica(shard)
	if err != nil {
		return false, err
	}
	return r.CloseThrough(ctx, through, command)
}

// replica returns the replica of a data shard.
func (l Local) replica(shard kv.ShardID) (*raftnode.Replica, error) {
	r, ok := l.host.Replica(shard)
	if !ok {
		return nil, noReplica(shard)
	}
	if _, ok := r.Machine().(Machine); !ok {
		return nil, noReplica(shard) // the meta shard holds no keys
	}
	return r, nil
}

func (l Local) ReadIndex(ctx context.Context, shard kv.ShardID) error {
	r, ok := l.host.Replica(shard)
	if !ok {
		return noReplica(shard)
	}
	return r.ReadIndex(ctx)
}

func (l Local) Read(shard kv.ShardID, req *kvpb.ReadRequest) (*kvpb.ReadResponse, error) {
	r, ok := l.host.Replica(shard)
	if !ok {
		return nil, noReplica(shard)
	}
	m, ok := r.Machine().(Machine)
	if !ok {
		return nil, noReplica(shard) // the meta shard holds no keys
	}
	resp := m.Read(req)
	l.loads.Read(shard, req, resp)
	if req.Leases != nil { // the applied time stands still while nothing is written
		resp.NowMs = max(resp.NowMs, r.NowMs())
	}
	if resp.Status == kvpb.Status_STATUS_CORRUPT && r.Repair() { // the router tries again, soon at another replica
		return nil, kv.Errorf(kv.CodeUnavailable, kv.OutcomeNone, "the replica of shard %s on node %s is damaged: %s", shard, r.ID().Node, resp.Detail)
	}
	return resp, nil
}

func (l Local) Leader(shard kv.ShardID) (kv.NodeID, bool) {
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

func (l Local) AwaitRecent(ctx context.Context, shard kv.ShardID, bound time.Duration) error {
	r, ok := l.host.Replica(shard)
	if !ok {
		return noReplica(shard)
	}
	return r.AwaitRecent(ctx, bound)
}

func (l Local) AwaitApplied(ctx context.Context, shard kv.ShardID, index uint64) error {
	r, ok := l.host.Replica(shard)
	if !ok {
		return noReplica(shard)
	}
	return r.WaitApplied(ctx, index)
}

func noReplica(shard kv.ShardID) error {
	return &kv.Error{Code: kv.CodeNoReplica, Outcome: kv.OutcomeNotApplied, Shard: shard, Detail: "this node holds no replica of shard " + shard.String()}
}
