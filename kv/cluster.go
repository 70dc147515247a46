package kv

import "github.com/quorate-db/quorate/kv/kvpb"

// NodeInfo is a node as the cluster knows it.
type NodeInfo struct {
	ID          NodeID
	Name        string // chosen by the operator, unique; defaults to the id
	Zone        string
	HTTPAddress string // host:port that clients reach
	PeerAddress string // host:port that other nodes reach
	Release     string // the version of its binary
	Level       Level  // the newest that its release knows; 0 = not reported
	Alive       bool   // has reported to the meta leader lately
	LastSeenMs  int64  // when it last did, by the meta leader's clock; 0 = not since that leader was elected
	Draining    bool
	MetaRole    Role // its role in the meta shard
	Replicas    int  // data replicas placed on it
	Leaders     int  // of which leaders
	DiskBytes   int64
	DiskFree    int64     // bytes free where its data lies; 0 = not reported
	Bytes       int64     // of the data replicas on it, approximate
	Reads       float64   // that its replicas serve in a second
	Writes      float64   // that its leaders apply in a second
	State       NodeState // "" = active
	Manual      Manual
	Disk        DiskUse
}

// Manual is what the web console needs to know of a node for the people in front of it. All of it
// is optional.
type Manual struct {
	// ConsoleAddress is the host:port at which browsers reach the node, if not at its HTTP address.
	ConsoleAddress string `json:"console_address,omitempty"`
	StartCommand   string `json:"start_command,omitempty"` // starts the node again after it stopped
	StopCommand    string `json:"stop_command,omitempty"`
}

// NodeState is the role that a node has in the cluster's future.
type NodeState string

const (
	NodeActive   NodeState = "active"
	NodeDraining NodeState = "draining" // leads nothing, keeps its replicas
	NodeRemoving NodeState = "removing" // its replicas move away, then it is forgotten
)

// ShardInfo is a shard as the cluster knows it.
type ShardInfo struct {
	Descriptor *kvpb.ShardDescriptor
	Leader     NodeID // zero: none known
	Term       uint64
	Replicas   []ReplicaInfo
	Bytes      int64   // approximate, of the leader's copy
	Keys       int64   // approximate
	Reads      float64 // that its replicas serve in a second
	Writes     float64 // that its leader applies in a second
	Change     ShardChange
}

// ShardChange is a running change of a shard.
type ShardChange struct {
	Kind      OperationKind // move, split or merge; "" = nothing
	From, To  NodeID        // of a move; 0 = none: a replica is only added, or only removed
	Operation uint64        // that it is a part of, 0 = none
	Detail    string        // how far it is, in words
	Progress  float64       // of the copy that a move makes, 0 to 1
}

// ReplicaInfo is one replica of a shard as last reported.
type ReplicaInfo struct {
	ID           ServerID
	Role         Role // "" = not reported
	AppliedIndex uint64
	Failure      string
	LagMs        int64 // see ReplicaLagMax; 0 if it lacks nothing, or the lag is not known
}

// ClusterInfo sums a cluster up.
type ClusterInfo struct {
	ID                string
	Nodes             int
	NodesAlive        int
	Shards            int
	ShardsWithLeader  int
	ReplicationFactor int
	MetaLeader        NodeID
	Level             Level // 0 = not known yet
	BackupMs          int64 // when the last backup was completed, in milliseconds since the Unix epoch; 0 = never
}

// Check is one line of a readiness report.
type Check struct {
	Name   string `json:"name"`
	OK     bool   `json:"ok"`
	Detail string `json:"detail,omitempty"` // why not, in words
}

// MissingNode is a node that is not part of a list from all nodes, because it did not answer.
type MissingNode struct {
	Node NodeID
	Name string
	Why  string
}
