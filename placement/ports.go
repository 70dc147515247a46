package placement

import (
	"context"
	"log/slog"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/placement/meta"
	"github.com/quorate-db/quorate/placement/metapb"
	"github.com/quorate-db/quorate/placement/plan"
)

// The methods on the peer port that placement handles. The numbers are those of
// raftnode/peer, which this package may not import.
const (
	MethodProbe  uint16 = 64
	MethodJoin   uint16 = 65
	MethodReport uint16 = 66
	MethodAdmin  uint16 = 67
)

// Meta is this node's replica of the meta shard. All methods may be called before it exists.
// They then fail with CodeNoReplica or return that there is none.
type Meta interface {
	// Status returns the replica's status, false if there is none. Cheap.
	Status() (kv.ReplicaStatus, bool)
	// IsLeader reports whether it leads and has applied its first entry. Cheap.
	IsLeader() bool
	// Leader returns the leader as far as it is known here, 0 if not. Cheap.
	Leader() kv.NodeID
	// Propose waits until the command is applied and returns the machine's answer.
	Propose(ctx context.Context, data []byte) ([]byte, error)
	// ReadIndex returns when everything that was acknowledged before the call is
	// applied here.
	ReadIndex(ctx context.Context) error
	// AddNonvoter and Promote change the configuration by one server, on the
	// leader. They succeed if the server already has that role.
	AddNonvoter(ctx context.Context, server kv.ServerID) error
	Promote(ctx context.Context, server kv.ServerID) error
	// Remove removes another server from the configuration, on the leader. It is no
	// error if it is not there.
	Remove(ctx context.Context, server kv.ServerID) error
}

// ReplicaSpec is a replica to be made on this node.
type ReplicaSpec struct {
	ID kv.ServerID
	// Members is the initial configuration, the same on every initial member.
	// Empty: it waits to be added by the shard's leader.
	Members []kv.Member
	// Descriptor is what a data shard starts with; nil for the meta shard.
	Descriptor *kvpb.ShardDescriptor
}

// ReplicaState is a local replica's status with what only its machine knows.
type ReplicaState struct {
	Status      kv.ReplicaStatus
	Descriptor  *kvpb.ShardDescriptor // range and generation; nil for the meta shard or if not known
	ConfigIndex uint64                // log index of the applied Raft configuration
	AppliedMs   int64                 // the shard's time at the last entry that was applied
	Bytes, Keys int64                 // approximate
	FrozenIndex uint64                // of the entry that froze it; 0 = it is not frozen
	FrozenInto  kv.ShardID            // which shard is to absorb it
	// Reads and Writes count what this replica has served since the process began.
	Reads, Writes uint64
}

// Replicas is what this node hosts.
type Replicas interface {
	// Known reports whether this replica, or a later incarnation of it, is or was here. Such a
	// replica must not be created (P4). It is not known as long as Create has failed. Cheap.
	Known(id kv.ServerID) bool
	// Create makes a replica; when it returns without error, the record is durable
	// and the replica runs.
	Create(ctx context.Context, spec ReplicaSpec) error
	// States returns all local replicas, the meta shard's too.
	States() []ReplicaState
	// Transfer hands the leadership of a shard that a local replica leads to
	// another node.
	Transfer(ctx context.Context, shard kv.ShardID, to kv.NodeID) error
}

// Actions changes a shard through its replica on this node. That replica has to lead; otherwise
// the error is kv.CodeNotLeader and names the leader. Each method refuses with kv.CodeConflict
// if the shard is not as expected, and may be repeated. See docs/internals/decisions/0011.
type Actions interface {
	// AddNonvoter, Promote and Remove change the configuration by one server.
	// Promote refuses (kv.CodeUnavailable) while the server has not caught up. A
	// leader that removes itself hands over first and answers kv.CodeNotLeader.
	AddNonvoter(ctx context.Context, shard kv.ShardID, server kv.ServerID) error
	Promote(ctx context.Context, shard kv.ShardID, server kv.ServerID) error
	Remove(ctx context.Context, shard kv.ShardID, server kv.ServerID) error
	// Members returns the configuration, confirmed by a quorum after the call began,
	// and the index of it.
	Members(ctx context.Context, shard kv.ShardID) ([]kv.Member, uint64, error)
	// Split moves the part of the shard from a key on to a child with a new id.
	Split(ctx context.Context, s SplitOrder) error
	// Freeze prepares a shard to be absorbed and returns the index of the log entry. If it is
	// frozen for the same neighbour already, it returns the same index.
	Freeze(ctx context.Context, shard, into kv.ShardID, generation uint64) (index uint64, err error)
	// Absorb has shard take over its frozen right neighbour.
	Absorb(ctx context.Context, shard kv.ShardID, generation uint64, right *kvpb.ShardDescriptor, frozenIndex uint64) error
	// RefuseAbsorb raises the shard's generation, so that an Absorb that names the old one no
	// longer applies.
	RefuseAbsorb(ctx context.Context, shard kv.ShardID, generation uint64) error
	// Unfreeze ends a freeze. It may be called only after RefuseAbsorb.
	Unfreeze(ctx context.Context, shard kv.ShardID, frozenIndex uint64) error

	// Recover makes a shard with this node as its only member from the replica here of one that
	// has lost its majority. That replica need not lead, and no replica of the lost shard may ever
	// serve again.
	Recover(ctx context.Context, o RecoverOrder) error

	// Destroy stops this node's replica and removes its data. The caller must know that the
	// shard's configuration no longer has it, or that the shard was recovered. It is no error if there is no such replica, or
	// only a later incarnation.
	Destroy(ctx context.Context, id kv.ServerID) error
	// SnapshotRate limits the bytes a second that this node sends in snapshots; 0 = no limit.
	SnapshotRate(bytesPerSecond int64)
}

// SplitOrder asks a shard's leader to split.
type SplitOrder struct {
	Shard      kv.ShardID
	Generation uint64     // as expected
	Child      kv.ShardID // never used before
	// Key is where the child begins. Empty: the leader chooses, by load if ByLoad,
	// else the middle by bytes.
	Key    []byte
	ByLoad bool
}

// RecoverOrder asks a node to continue a shard that has lost its majority.
type RecoverOrder struct {
	Lost      *kvpb.ShardDescriptor // as the meta shard knows it
	Successor kv.ShardID            // never used before
	Empty     bool                  // nothing is left: begin without keys
}

// Peers carries requests between nodes.
type Peers interface {
	// Call asks a node of this cluster.
	Call(ctx context.Context, to kv.NodeID, method uint16, req []byte) ([]byte, error)
	// Dial asks the node that listens at an address, and returns that node's id.
	Dial(ctx context.Context, address string, method uint16, req []byte) (kv.NodeID, []byte, error)
	// Handle registers a handler. It must not block and replies exactly once.
	Handle(method uint16, handler func(from kv.NodeID, req []byte, reply func(resp []byte, err error)))
}

// Identity is the identity stored in the data directory.
type Identity interface {
	Node() kv.NodeID
	// ClusterID is empty before the node belongs to a cluster.
	ClusterID() string
	// SetClusterID makes the node belong to a cluster, durably. It fails if it
	// belongs to another one.
	SetClusterID(id string) error
}

// Self is how this node presents itself.
type Self struct {
	Name        string // "" = the node id
	Zone        string
	HTTPAddress string
	PeerAddress string
	Release     string
	Manual      kv.Manual
}

// Condition is what is wrong with a node as a whole.
type Condition struct {
	// Problems have summaries that continue "node NAME: ", or name the node themselves.
	Problems []kv.Problem
	// Restarting is for how long the node has failed soon after each start, zero if it has not.
	Restarting time.Duration
}

// Hooks let the node count what the control plane does. Any may be nil, and none may block.
type Hooks struct {
	// OnStep is called after each step, with its outcome.
	OnStep func(step plan.Step, took time.Duration, err error)
	// OnReport is called with each report for the meta leader, and may add measurements of CPU time and work.
	OnReport func(*metapb.NodeReport)
	// OnLiveness is called when the meta leader considers a node dead, or alive again.
	OnLiveness func(node kv.NodeID, now plan.Liveness)

	// The same, and new leaders of shards, for the log of events; both are called
	// while the tracker is locked.
	onLiveness func(node kv.NodeID, was, now plan.Liveness)
	onLead     func(shard kv.ShardID, node kv.NodeID, term uint64, early bool)
}

// Options is all that a Control needs. Every field without a remark is required.
type Options struct {
	Self     Self
	Join     []string // peer addresses; none = this node founds a cluster alone
	Expect   int      // nodes that found a cluster together; 0 or 1 with no other join address = alone
	Machine  *meta.Machine
	Identity Identity
	Meta     Meta
	Replicas Replicas
	Actions  Actions
	Peers    Peers

	// SplitPoints and Config apply if this node founds the cluster.
	SplitPoints [][]byte
	Config      kv.ClusterConfig

	// LearnAddresses receives the peer addresses of the other nodes. It must not block for
	// long.
	LearnAddresses func(map[kv.NodeID]string)
	// LearnLevel stores the cluster's level; optional. It is called again after an error.
	LearnLevel func(kv.Level) error
	// Condition returns what the node reports of itself as a whole; optional. It must be cheap.
	Condition func() Condition
	// Ailments returns the nodes that this one reaches only through others, and how long a write takes
	// if its disk is slow; optional.
	Ailments func() (brokenLinks []kv.NodeID, slowDisk time.Duration)
	// Disk returns the bytes that the data directory uses and that are free; optional.
	Disk func() (used, free int64)
	// DiskUse returns what the disk holds; optional.
	DiskUse func() kv.DiskUse
	Now     func() time.Time // optional, time.Now
	Logger  *slog.Logger
	Hooks   Hooks // optional
}
