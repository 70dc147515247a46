package httpd

import (
	"context"
	"time"

	"github.com/quorate-db/quorate/internal/gateway"
	"github.com/quorate-db/quorate/internal/profile"
	"github.com/quorate-db/quorate/kv"
)

// Data is the data plane, which *router.Router implements. Its methods may block until the context's
// deadline, may be called from any goroutine, and own the keys and values they are given. Errors are
// *kv.Error; anything else counts as a bug.
type Data interface {
	gateway.Data
}

// Cluster is what this node knows of its cluster. Its methods answer from memory and do not depend
// on the data plane.
type Cluster interface {
	Nodes(ctx context.Context) ([]kv.NodeInfo, error)
	Shards(ctx context.Context) ([]kv.ShardInfo, error)
	Cluster(ctx context.Context) (kv.ClusterInfo, error)
}

// Admin changes the cluster. Any node serves it and forwards to the meta leader.
// A change that takes long is an operation, which goes on after the answer.
type Admin interface {
	// Drain moves all leaders off a node, or with on = false allows leaders on it
	// again. The node keeps its replicas.
	Drain(ctx context.Context, node kv.NodeID, on bool) error
	// RemoveNode moves all replicas off a node and then forgets it for ever. It
	// refuses (kv.CodeConflict) where too few nodes would be left.
	RemoveNode(ctx context.Context, node kv.NodeID) (kv.Operation, error)
	// Split splits a shard at key, or at a key that its leader chooses if key is empty.
	Split(ctx context.Context, shard kv.ShardID, key []byte) (kv.Operation, error)
	// Merge merges a shard with its right neighbour.
	Merge(ctx context.Context, shard kv.ShardID) (kv.Operation, error)
	// Move moves a shard's replica from one node to another.
	Move(ctx context.Context, shard kv.ShardID, from, to kv.NodeID) (kv.Operation, error)
	// TransferLeader hands a shard's leadership to the replica on a node.
	TransferLeader(ctx context.Context, shard kv.ShardID, to kv.NodeID) error
	// Remains returns what is left of a shard that has lost its majority. It refuses
	// (kv.CodeConflict) if the shard may still go on by itself.
	Remains(ctx context.Context, shard kv.ShardID) (kv.Remains, error)
	// Recover continues such a shard from what is left, or without keys if that is nothing and
	// empty is set. What the lost replicas alone had is lost.
	Recover(ctx context.Context, shard kv.ShardID, empty bool) (kv.Operation, error)
	// Rebalance returns the steps that even out replicas and load. Unless dryRun it
	// begins with them: the operation's ID is then not zero.
	Rebalance(ctx context.Context, dryRun bool) ([]kv.PlannedStep, kv.Operation, error)
	// Problems returns what is wrong, the worst first.
	Problems(ctx context.Context) ([]kv.Problem, error)
	// Events returns up to limit events after a sequence number, the oldest first.
	Events(ctx context.Context, after uint64, limit int) ([]kv.Event, error)
	// Operations returns those under way and the last that ended, the newest first.
	Operations(ctx context.Context) ([]kv.Operation, error)
	// Operation returns one; kv.CodeNotFound if it is unknown or long over.
	Operation(ctx context.Context, id uint64) (kv.Operation, error)
	// Cancel ends an operation before its end, where it can be (kv.CodeConflict).
	Cancel(ctx context.Context, id uint64) (kv.Operation, error)
	// Config returns the settings of the cluster.
	Config(ctx context.Context) (kv.ClusterConfig, error)
	// SetConfig replaces the settings, if their revision is still the one in c
	// (kv.CodeConditionFailed otherwise), and returns the new ones.
	SetConfig(ctx context.Context, c kv.ClusterConfig) (kv.ClusterConfig, error)
	// NoteBackup records that a backup of all keys has just been completed.
	NoteBackup(ctx context.Context) error
}

// Member is what a node knows as a member of a cluster. Any function may be nil.
type Member struct {
	// ClusterID returns the cluster's id, "" before this node has joined one. It is called for every
	// request, and works without a majority. Without it, Options.Origin is used.
	ClusterID func() string
	// OKToStop returns nil if every shard keeps its majority without a node, and kv.CodeConflict with the
	// reason if not. Without it, its route answers 404.
	OKToStop func(ctx context.Context, node kv.NodeID) error
	// Profile returns a profile of a node, and Metrics its metrics as text. Without them, their routes answer 404.
	Profile func(ctx context.Context, node kv.NodeID, q profile.Query) ([]byte, error)
	Metrics func(ctx context.Context, node kv.NodeID) ([]byte, error)
}

// Upgrader is an Admin that can end an upgrade.
type Upgrader interface {
	// FinalizeUpgrade raises the cluster to the level of this release, and returns that level. It
	// refuses (kv.CodeConflict) unless every node is alive and knows the level.
	FinalizeUpgrade(ctx context.Context) (kv.Level, error)
}

// Access has the valid tokens. Its method is called for every request.
type Access interface {
	gateway.Access
}

// LastAccess is an Access that lets a node serve /metrics while it is cut off from the cluster.
type LastAccess interface {
	gateway.LastAccess
}

// Tokens makes and revokes tokens. Any node serves it.
type Tokens interface {
	// CreateToken adds a token. Its order is checked by kv.TokenOrder.Validate.
	CreateToken(ctx context.Context, order kv.TokenOrder) (kv.Token, error)
	// RevokeToken revokes a token; kv.CodeNotFound if there is none, kv.CodeConflict if
	// it is the last that may administer.
	RevokeToken(ctx context.Context, id string) (kv.Token, error)
	// Tokens returns all, by id.
	Tokens(ctx context.Context) ([]kv.Token, error)
}

// Audit reads what the nodes have written down of requests.
type Audit interface {
	// Audit returns the newest entries. A node that does not answer is no error but a gap
	// in the page, unless it is the only one that is asked (kv.CodeUnavailable).
	Audit(ctx context.Context, q kv.AuditQuery) (kv.AuditPage, error)
}

// Health answers the probes. Both methods must be quick.
type Health interface {
	// Live returns an error if only a restart can help the process.
	Live() error
	// Ready lists what has to be true for this node to serve.
	Ready(ctx context.Context) []kv.Check
}

// RequestInfo describes one request that was answered.
type RequestInfo struct {
	Route    string // the pattern, "" where none matched
	Method   string
	Status   int
	Code     kv.Code    // of the problem, "" for a success
	Outcome  kv.Outcome // of the problem
	Duration time.Duration
	BytesIn  int64 // of the body, as read
	BytesOut int64 // of the body, as written
	Waited   bool  // the request waited for a key to change, as its client had asked
}

// AuditInfo is a request that was denied, or changed the cluster or tried to. There
// are no keys, values or tokens in it.
type AuditInfo struct {
	Token   string // id of the caller's, "" if it is not known
	Name    string // of that token
	Method  string
	Route   string // the pattern
	Target  string // the id in the path, or of the token that was made
	From    string // the address of the other end of the connection
	Status  int
	Code    kv.Code // of the problem, "" for a success
	Outcome kv.Outcome
}

// Hooks are called as things happen; a nil one is skipped. They must not block.
type Hooks struct {
	// Request is called once for each request, after its response was written.
	Request func(RequestInfo)
	// Audit is called for each request that was denied or that administers.
	Audit func(AuditInfo)
}
