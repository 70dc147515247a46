package api

import (
	"encoding/json"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// Node is a node as the cluster knows it.
type Node struct {
	ID              string       `json:"id"`
	Name            string       `json:"name"`
	Zone            string       `json:"zone"`
	HTTPAddress     string       `json:"http_address"`
	PeerAddress     string       `json:"peer_address"`
	Release         string       `json:"release"`
	Alive           bool         `json:"alive"`
	LastSeen        Time         `json:"last_seen,omitzero"`
	Draining        bool         `json:"draining"`
	MetaRole        kv.Role      `json:"meta_role"`
	Replicas        int          `json:"replicas"`
	Leaders         int          `json:"leaders"`
	DiskBytes       int64        `json:"disk_bytes"`
	DiskFree        int64        `json:"disk_free"` // 0 = not reported
	Bytes           int64        `json:"bytes"`     // of the data replicas on it
	State           kv.NodeState `json:"state"`
	ReadsPerSecond  float64      `json:"reads_per_second"`
	WritesPerSecond float64      `json:"writes_per_second"`
	Level           kv.Level     `json:"level,omitempty"` // the newest that its release knows; 0 = not reported
	kv.Manual
	Measured
}

// Measured is what was measured of a node's disk and distance.
type Measured struct {
	kv.DiskUse
	// RoundTripMs is the round trip from the node that responds; 0 = it is that node, or does not answer it.
	RoundTripMs float64 `json:"round_trip_ms,omitempty"`
}

// Nodes is a list of nodes.
type Nodes struct {
	Nodes []Node `json:"nodes"`
}

// NodeOf returns the document for a node.
func NodeOf(n *kv.NodeInfo) Node {
	out := Node{
		ID: n.ID.String(), Name: n.Name, Zone: n.Zone, HTTPAddress: n.HTTPAddress, PeerAddress: n.PeerAddress,
		Release: n.Release, Alive: n.Alive, LastSeen: optionalTimeOf(n.LastSeenMs), Draining: n.Draining, MetaRole: n.MetaRole,
		Replicas: n.Replicas, Leaders: n.Leaders, DiskBytes: n.DiskBytes, DiskFree: n.DiskFree, Bytes: n.Bytes,
		State: n.State, ReadsPerSecond: rateOf(n.Reads), WritesPerSecond: rateOf(n.Writes),
		Level: n.Level, Manual: n.Manual, Measured: Measured{DiskUse: n.Disk},
	}
	switch {
	case n.State != "":
	case n.Draining:
		out.State = kv.NodeDraining
	default:
		out.State = kv.NodeActive
	}
	return out
}

// Replica is one replica of a shard.
type Replica struct {
	Node         string  `json:"node"`
	Incarnation  uint64  `json:"incarnation"`
	Voter        bool    `json:"voter"`
	Role         kv.Role `json:"role"` // "" = not reported
	AppliedIndex uint64  `json:"applied_index"`
	Failure      string  `json:"failure,omitempty"`
	LagMs        int64   `json:"lag_ms,omitempty"`  // see kv.ReplicaLagMax
	Lagging      bool    `json:"lagging,omitempty"` // the lag exceeds that
}

// Shard is a shard as the cluster knows it.
type Shard struct {
	ID              kv.ShardID   `json:"id"`
	Generation      uint64       `json:"generation"`
	Start           string       `json:"-"`                // inclusive; "" = the least key
	End             string       `json:"-"`                // exclusive; "" = no end
	Leader          string       `json:"leader,omitempty"` // a node's id; "" = none known
	Term            uint64       `json:"term"`
	Bytes           int64        `json:"bytes"`
	Keys            int64        `json:"keys"`
	ReadsPerSecond  float64      `json:"reads_per_second"`
	WritesPerSecond float64      `json:"writes_per_second"`
	Change          *ShardChange `json:"change,omitempty"` // nil = nothing is being done to it
	Replicas        []Replica    `json:"replicas"`
}

// Shards is a list of shards.
type Shards struct {
	Shards  []Shard       `json:"shards"`
	Summary *ShardSummary `json:"summary,omitempty"` // of all shards, if only the top ones were asked for
}

// ShardSummary counts the shards of a cluster by what they lack.
type ShardSummary struct {
	Shards          int   `json:"shards"`
	Keys            int64 `json:"keys"`             // approximate
	WithoutQuorum   int   `json:"without_quorum"`   // cannot be served
	WithoutLeader   int   `json:"without_leader"`   // are electing one
	UnderReplicated int   `json:"under_replicated"` // have fewer replicas that answer than they should
	FewestReplicas  int   `json:"fewest_replicas"`  // that answer, of any shard; at most the replication factor
	Changing        int   `json:"changing"`         // are being moved, split or merged
}

// ShardChange describes a running change of a shard.
type ShardChange struct {
	Kind      kv.OperationKind `json:"kind"`
	From      string           `json:"from,omitempty"` // a node's id; "" = a replica is only added
	To        string           `json:"to,omitempty"`   // "" = a replica is only removed
	Operation uint64           `json:"operation,omitempty"`
	Detail    string           `json:"detail,omitempty"`
	Progress  float64          `json:"progress,omitempty"` // of the copy that a move makes, 0 to 1
}

// ShardOf returns the document for a shard.
func ShardOf(sh *kv.ShardInfo) Shard {
	d := sh.Descriptor
	out := Shard{
		ID: kv.ShardID(d.GetShard()), Generation: d.GetGeneration(), Start: string(d.GetStart()), End: string(d.GetEnd()),
		Leader: nodeOf(sh.Leader), Term: sh.Term, Bytes: sh.Bytes, Keys: sh.Keys,
		ReadsPerSecond: rateOf(sh.Reads), WritesPerSecond: rateOf(sh.Writes),
	}
	if c := sh.Change; c.Kind != "" {
		out.Change = &ShardChange{c.Kind, nodeOf(c.From), nodeOf(c.To), c.Operation, c.Detail, c.Progress}
	}
	reported := make(map[kv.ServerID]kv.ReplicaInfo, len(sh.Replicas))
	for _, r := range sh.Replicas {
		reported[r.ID] = r
	}
	out.Replicas = make([]Replica, len(d.GetReplicas()))
	for i, r := range d.GetReplicas() {
		id := kv.ServerID{Node: kv.NodeID(r.Node), Shard: out.ID, Incarnation: r.Incarnation}
		info := reported[id]
		out.Replicas[i] = Replica{
			Node: id.Node.String(), Incarnation: r.Incarnation, Voter: r.Role == kvpb.ReplicaRole_ROLE_VOTER,
			Role: info.Role, AppliedIndex: info.AppliedIndex, Failure: info.Failure,
			LagMs: info.LagMs, Lagging: info.LagMs > kv.ReplicaLagMax.Milliseconds(),
		}
	}
	return out
}

type shardFields Shard // without its methods

// shardJSON is Shard with its bounds as text or base64. The id and the generation are repeated
// because they come first.
type shardJSON struct {
	ID         kv.ShardID `json:"id"`
	Generation uint64     `json:"generation"`
	Start      *string    `json:"start,omitempty"`
	StartB64   []byte     `json:"start_b64,omitempty"`
	End        *string    `json:"end,omitempty"` // neither: no end
	EndB64     []byte     `json:"end_b64,omitempty"`
	*shardFields
}

// MarshalJSON implements json.Marshaler.
func (s Shard) MarshalJSON() ([]byte, error) {
	out := shardJSON{ID: s.ID, Generation: s.Generation, shardFields: (*shardFields)(&s)}
	out.Start, out.StartB64 = Encode(s.Start)
	if s.End != "" {
		out.End, out.EndB64 = Encode(s.End)
	}
	return json.Marshal(out)
}

// UnmarshalJSON implements json.Unmarshaler.
func (s *Shard) UnmarshalJSON(b []byte) error {
	in := shardJSON{shardFields: (*shardFields)(s)}
	if err := json.Unmarshal(b, &in); err != nil {
		return err
	}
	s.ID, s.Generation, s.Start, s.End = in.ID, in.Generation, Decode(in.Start, in.StartB64), Decode(in.End, in.EndB64)
	return nil
}

// Cluster sums a cluster up.
type Cluster struct {
	ID                string   `json:"id"`
	Nodes             int      `json:"nodes"`
	NodesAlive        int      `json:"nodes_alive"`
	Shards            int      `json:"shards"`
	ShardsWithLeader  int      `json:"shards_with_leader"`
	ReplicationFactor int      `json:"replication_factor"`
	MetaLeader        string   `json:"meta_leader,omitempty"`
	Level             kv.Level `json:"level,omitempty"` // 0 = not known
	LastBackup        Time     `json:"last_backup,omitzero"`
}

// ClusterOf returns the document for a cluster.
func ClusterOf(c *kv.ClusterInfo) Cluster {
	return Cluster{c.ID, c.Nodes, c.NodesAlive, c.Shards, c.ShardsWithLeader, c.ReplicationFactor, nodeOf(c.MetaLeader), c.Level, optionalTimeOf(c.BackupMs)}
}

// Finalized is the response to the end of an upgrade.
type Finalized struct {
	Level kv.Level `json:"level"` // of the cluster
}

// Version describes the binary of the node that answers.
type Version struct {
	Release string `json:"release"`
	Go      string `json:"go"`
	Node    string `json:"node"`
}

// MissingNode is a node that is not part of a list from all nodes, because it did not answer.
type MissingNode struct {
	Node string `json:"node"`
	Name string `json:"name"`
	Why  string `json:"why"`
}

// MissingNodeOf returns the document for a missing node.
func MissingNodeOf(m *kv.MissingNode) MissingNode { return MissingNode{nodeOf(m.Node), m.Name, m.Why} }
