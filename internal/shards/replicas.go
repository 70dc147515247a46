package shards

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/internal/load"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/placement"
	"github.com/quorate-db/quorate/raftnode"
)

// controlReplicas is this node's replicas as the control plane uses them.
type controlReplicas struct {
	host  *raftnode.Host
	logs  *raftnode.NodeLogs
	known *descriptors
	loads *load.Meter
	shard func(key []byte) (*kvpb.ShardDescriptor, bool) // the one that owns a key
}

func (c controlReplicas) Known(id kv.ServerID) bool {
	return c.logs.Hosted(id) && !c.host.Incomplete(id)
}

func (c controlReplicas) Create(ctx context.Context, spec placement.ReplicaSpec) error {
	record := raftnode.Record{ID: spec.ID, Kind: raftnode.Durable, Members: spec.Members}
	if spec.ID.Shard == kv.MetaShard {
		record.Kind = raftnode.InMemory
	} else {
		payload, err := proto.Marshal(spec.Descriptor)
		if err != nil {
			return err
		}
		record.Payload = payload
	}
	return c.host.Create(ctx, record)
}

func (c controlReplicas) States() []placement.ReplicaState {
	replicas := c.host.Replicas()
	out := make([]placement.ReplicaState, 0, len(replicas))
	for _, r := range replicas {
		s := placement.ReplicaState{Status: r.Status(), AppliedMs: r.Machine().Applied().NowMs}
		// A newer configuration may not be committed, and be lost.
		s.Status.Members, s.ConfigIndex, _ = r.AppliedMembers()
		if m, ok := r.Machine().(Machine); ok {
			stats := m.Stats()
			s.Descriptor, s.Bytes, s.Keys = c.known.of(r.ID(), m, len(replicas)), stats.Bytes, stats.Keys
			s.Reads, s.Writes = c.loads.Served(m.Shard())
			s.FrozenIndex, s.FrozenInto = m.Frozen()
			if s.Status.Problem == nil && s.Status.LeaderReady {
				s.Status.Problem = cmp.Or(stuckTransaction(r, m, c.shard), timeAhead(r))
			}
			if s.Status.Problem == nil && s.Status.LeaderReady {
				k, has := m.Keyspace()
				s.Status.Problem = keyspaceProblem(r.ID(), k, has)
			}
		}
		out = append(out, s)
	}
	return out
}

// descriptors saves copying the descriptor of each idle replica for each report.
type descriptors struct {
	mu  sync.Mutex
	all map[kv.ServerID]descriptorAt
}

type descriptorAt struct {
	applied uint64
	shared  *kvpb.ShardDescriptor
}

// of returns a replica's descriptor, which must not be changed. replicas is their number on the node.
func (d *descriptors) of(id kv.ServerID, m Machine, replicas int) *kvpb.ShardDescriptor {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.all == nil || len(d.all) > 2*replicas { // most have left the node
		d.all = map[kv.ServerID]descriptorAt{}
	}
	known, applied := d.all[id], m.Applied().Index
	if known.shared == nil || known.applied != applied {
		known = descriptorAt{applied, m.Descriptor()}
		d.all[id] = known
	}
	return known.shared
}

func (c controlReplicas) Transfer(ctx context.Context, shard kv.ShardID, to kv.NodeID) error {
	r, ok := c.host.Replica(shard)
	if !ok {
		return noReplica(shard)
	}
	for _, m := range r.Status().Members {
		if m.ID.Node == to {
			return r.Transfer(ctx, m.ID)
		}
	}
	return kv.Errorf(kv.CodeNotFound, kv.OutcomeNotApplied, "shard %s has no replica on node %s", shard, to)
}

// aheadReported is how far a shard's time may be ahead of the clocks without a report.
const aheadReported = time.Minute

// timeAhead returns the problem of a shard whose time or versions are ahead of its nodes' clocks,
// nil if they are not. Only the leader reports it.
func timeAhead(r *raftnode.Replica) *kv.Problem {
	ahead := r.Ahead()
	if ahead < aheadReported {
		return nil
	}
	return &kv.Problem{Code: "shard-time-ahead", Severity: kv.SeverityWarning, Node: r.ID().Node, Shard: r.ID().Shard,
		Summary: fmt.Sprintf("the shard's time is %s ahead, because most clocks were once wrong; TTLs still last their duration, "+
			"but the times of versions and of expiry are off", ahead.Round(time.Second)),
		Help: "check the clocks, and add that much to times given with --at. The difference shrinks by at least 14 minutes a day"}
}
