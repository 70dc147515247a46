package meta

import (
	"bytes"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/placement/metapb"
)

// RecoverCluster returns the command that makes node the only member of a new cluster with the
// given shards, which must cover the key space.
func RecoverCluster(cluster string, node kv.NodeID, shards []*metapb.DescriptorReport) *metapb.Command {
	return &metapb.Command{Format: CommandFormat, Body: &metapb.Command_RecoverCluster{
		RecoverCluster: &metapb.RecoverCluster{ClusterId: cluster, Node: uint64(node), Shards: shards}}}
}

// recoverCluster turns a cluster that has lost its majority for good into a new one with a
// single node. The other nodes count as removed, so none can come back with its old data.
// Settings and tokens stay, and no id is used again. Repeating the command changes nothing.
func (s *draft) recoverCluster(c *metapb.RecoverCluster, at int64) *metapb.Result {
	self := s.Node(kv.NodeID(c.GetNode()))
	switch {
	case s.clusterID == "" || c.GetClusterId() == "" || len(c.ClusterId) > nameBytesMax:
		return refuse(kv.CodeInvalid, "a recovery needs a cluster and a new cluster id")
	case s.clusterID == c.ClusterId:
		return s.noChange(&metapb.Result{Node: self})
	case self == nil || self.State == metapb.NodeState_NODE_REMOVED:
		return refuse(kv.CodeConflict, "node %s is not in cluster %s", kv.NodeID(c.Node), s.clusterID)
	}
	oldID := s.clusterID
	s.clusterID = c.ClusterId
	s.settings = proto.CloneOf(s.settings)
	s.settings.ExpectedNodes = 1
	s.nodes = slices.Clone(s.nodes)
	for i, n := range s.nodes {
		n = proto.CloneOf(n)
		n.State = metapb.NodeState_NODE_REMOVED
		if n.Id == c.Node {
			n.State = metapb.NodeState_NODE_ACTIVE
		}
		s.nodes[i] = n
	}
	s.takeRecovered(c.Shards, at)
	s.changes = changes{retired: slices.DeleteFunc(slices.Clone(s.changes.retired), func(r *metapb.Retired) bool {
		return s.Shard(kv.ShardID(r.Shard)) != nil
	})}
	for _, op := range s.history.operations {
		s.end(at, op.Id, kv.OperationFailed, "the cluster was recovered from one node")
	}
	s.event(at, EventRecovered, c.Node, 0, fmt.Sprintf("cluster %s was recovered from node %s alone as %s", oldID, self.Name, c.ClusterId))
	if err := s.checkRecovered(); err != nil {
		return refuse(kv.CodeInvalid, "the recovered shards do not fit together: %v", err)
	}
	return &metapb.Result{Node: s.Node(kv.NodeID(c.Node))}
}

// takeRecovered replaces the shards and the map.
func (s *draft) takeRecovered(reports []*metapb.DescriptorReport, at int64) {
	old := s.State
	s.shards, s.segments = nil, nil
	for _, r := range reports {
		d := proto.CloneOf(r.GetShard())
		record := &metapb.Shard{Current: d, ConfigIndex: r.GetConfigIndex(), State: metapb.ShardState_SHARD_ACTIVE, ChangedMs: at}
		record.NextIncarnation = max(nextIncarnation(record), nextIncarnation(old.Shard(kv.ShardID(d.GetShard()))))
		s.shards = with(s.shards, record, shardOf)
		s.segments = append(s.segments, segment{start: d.GetStart(), shard: kv.ShardID(d.GetShard()), generation: d.GetGeneration()})
		s.nextShard = max(s.nextShard, d.GetShard()+1)
	}
	slices.SortFunc(s.segments, func(a, b segment) int { return bytes.Compare(a.start, b.start) })
}

// checkRecovered returns an error unless each shard ends where the next one begins.
func (s *draft) checkRecovered() error {
	if err := s.Check(); err != nil {
		return err
	}
	if len(s.segments) == 0 || len(s.segments) != len(s.shards) {
		return fmt.Errorf("%d ranges for %d shards", len(s.segments), len(s.shards))
	}
	for i, e := range s.segments {
		if d := s.Shard(e.shard).Current; !bytes.Equal(d.End, s.segments.end(i)) || !reportable(d) {
			return fmt.Errorf("shard %s ends at %q, and the next one begins at %q", e.shard, d.End, s.segments.end(i))
		}
	}
	return nil
}

// recoverShard begins to recover a shard. The successor's first report ends that (retire). Another
// node may be named if the first one is lost, too: what it may have made counts no more.
func (s *draft) recoverShard(c *metapb.RecoverShard, at int64) *metapb.Result {
	shard, node := kv.ShardID(c.GetShard()), s.Node(kv.NodeID(c.GetNode()))
	old := s.Recovery(shard)
	switch {
	case s.Shard(shard) == nil:
		return refuse(kv.CodeNotFound, "no shard %s", shard)
	case node == nil || node.State == metapb.NodeState_NODE_REMOVED:
		return refuse(kv.CodeNotFound, "no node %s", kv.NodeID(c.Node))
	case old != nil && old.Node == c.Node && old.Empty == c.Empty:
		return s.noChange(&metapb.Result{Operation: s.Operation(old.Operation)})
	case s.RunningOperations() >= operationsRunning:
		return refuse(kv.CodeOverloaded, "too many operations are under way")
	}
	if old != nil {
		s.end(at, old.Operation, kv.OperationFailed, "the shard is recovered on another node")
		s.noteRetired(old.Successor, &kvpb.ShardDescriptor{Shard: s.nextShard})
	}
	op := s.begin(at, kv.OperationRecover, &metapb.Operation{Target: "shard " + shard.String(), Shard: c.Shard, Node: c.Node, Total: 1})
	s.changes.recoveries = with(s.changes.recoveries, &metapb.Recovery{
		Shard: c.Shard, Successor: s.nextShard, Node: c.Node, Empty: c.Empty, Operation: op.Id,
	}, (*metapb.Recovery).GetShard)
	s.nextShard++
	s.event(at, EventRecovery, c.Node, c.Shard, fmt.Sprintf("shard %s has lost its majority for good: node %s continues it", shard, node.Name))
	return &metapb.Result{Operation: op}
}

// recovered ends the recovery of a shard that by has replaced, and reports whether there was one.
func (s *draft) recovered(shard uint64, by *kvpb.ShardDescriptor, at int64) bool {
	r := s.Recovery(kv.ShardID(shard))
	if r == nil {
		return false
	}
	s.changes.recoveries = without(s.changes.recoveries, shard, (*metapb.Recovery).GetShard)
	if r.Successor != by.Shard {
		s.end(at, r.Operation, kv.OperationFailed, "the shard was merged away")
		return false
	}
	s.end(at, r.Operation, kv.OperationDone, "")
	s.event(at, EventShardBack, r.Node, by.Shard, fmt.Sprintf("shard %d replaces shard %d, which had lost its majority", by.Shard, shard))
	return true
}
