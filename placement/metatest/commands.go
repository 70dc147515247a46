package metatest

import (
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/placement/metapb"
)

// The functions below return commands of the meta shard.

// Found founds a cluster.
func Found(cluster string, rf uint32, founder *metapb.Node) *metapb.Command {
	return &metapb.Command{Body: &metapb.Command_FoundCluster{FoundCluster: &metapb.FoundCluster{
		ClusterId: cluster, Settings: &metapb.Settings{ReplicationFactor: rf, ExpectedNodes: 1}, Founder: founder,
		EntryFormat: uint32(kv.LevelNewest)}}}
}

// Register registers a node, or updates it.
func Register(cluster string, n *metapb.Node) *metapb.Command {
	return &metapb.Command{Body: &metapb.Command_RegisterNode{RegisterNode: &metapb.RegisterNode{ClusterId: cluster, Node: n}}}
}

// SetState sets a node's state.
func SetState(id uint64, s metapb.NodeState) *metapb.Command {
	return &metapb.Command{Body: &metapb.Command_SetNodeState{SetNodeState: &metapb.SetNodeState{Node: id, State: s}}}
}

// Create creates the initial shards.
func Create(shards ...*kvpb.ShardDescriptor) *metapb.Command {
	return &metapb.Command{Body: &metapb.Command_CreateShards{CreateShards: &metapb.CreateShards{Shards: shards}}}
}

// Report records what shards report of themselves.
func Report(reports ...*metapb.DescriptorReport) *metapb.Command {
	return &metapb.Command{Body: &metapb.Command_ReportDescriptors{ReportDescriptors: &metapb.ReportDescriptors{Reports: reports}}}
}

// Allocate allocates shard ids.
func Allocate(n uint32) *metapb.Command {
	return &metapb.Command{Body: &metapb.Command_AllocateShards{AllocateShards: &metapb.AllocateShards{Count: n}}}
}

// Config replaces the settings.
func Config(c *metapb.ClusterConfig) *metapb.Command {
	return &metapb.Command{Body: &metapb.Command_SetConfig{SetConfig: c}}
}

// Remove begins to remove a node.
func Remove(node uint64) *metapb.Command {
	return &metapb.Command{Body: &metapb.Command_RemoveNode{RemoveNode: &metapb.RemoveNode{Node: node}}}
}

// Move begins to move a replica, as an operator does.
func Move(shard, add, remove uint64) *metapb.Command {
	return &metapb.Command{Body: &metapb.Command_BeginMove{BeginMove: &metapb.BeginMove{
		Shard: shard, Add: add, Remove: remove, Reason: metapb.MoveReason_MOVE_ORDERED, Ordered: true}}}
}

// CancelMove cancels a move.
func CancelMove(m *metapb.Move) *metapb.Command {
	return &metapb.Command{Body: &metapb.Command_CancelMove{CancelMove: m}}
}

// Split begins to split a shard, as an operator does.
func Split(shard uint64, key string) *metapb.Command {
	return &metapb.Command{Body: &metapb.Command_BeginSplit{BeginSplit: &metapb.BeginSplit{Shard: shard, Key: []byte(key), Ordered: true}}}
}

// Merge begins to merge two shards, as an operator does.
func Merge(left, right uint64) *metapb.Command {
	return &metapb.Command{Body: &metapb.Command_BeginMerge{BeginMerge: &metapb.BeginMerge{Left: left, Right: right, Ordered: true}}}
}

// Advance moves a merge to another stage.
func Advance(left, right uint64, from, to metapb.MergeStage, index uint64) *metapb.Command {
	return &metapb.Command{Body: &metapb.Command_AdvanceMerge{AdvanceMerge: &metapb.AdvanceMerge{
		Left: left, Right: right, From: from, To: to, FrozenIndex: index, Why: "trouble"}}}
}

// End ends an operation.
func End(id uint64, state kv.OperationState) *metapb.Command {
	return &metapb.Command{Body: &metapb.Command_EndOperation{EndOperation: &metapb.EndOperation{Id: id, State: string(state)}}}
}
