package kv

// Operation is a change that takes longer than a request. It is recorded in the meta shard and
// continues under any leader of it.
type Operation struct {
	ID        uint64
	Kind      OperationKind
	State     OperationState
	Target    string // in words: "node n4", "shard 7"
	Node      NodeID // that it is about, 0 = none
	Shard     ShardID
	StartedMs int64 // milliseconds since the Unix epoch
	UpdatedMs int64
	// Done of Total steps are done; what a step is depends on the kind. Total 0 = not
	// known yet.
	Done, Total int64
	Detail      string // what it is doing or waiting for, in words
	Error       string // why it failed or was cancelled
	Cancellable bool
}

// OperationKind is the kind of an operation.
type OperationKind string

const (
	OperationRemoveNode OperationKind = "remove-node" // moves replicas off, then forgets the node
	OperationMove       OperationKind = "move"        // one replica to another node
	OperationSplit      OperationKind = "split"
	OperationMerge      OperationKind = "merge"
	OperationRebalance  OperationKind = "rebalance"
	OperationRecover    OperationKind = "recover"  // a shard that has lost its majority
	OperationKeyspace   OperationKind = "keyspace" // creates, changes or drops one
)

// OperationState is the progress of an operation. The last three are final.
type OperationState string

const (
	OperationRunning   OperationState = "running"
	OperationDone      OperationState = "done"
	OperationFailed    OperationState = "failed"
	OperationCancelled OperationState = "cancelled"
)

// Remains is what is left of a shard that has lost its majority.
type Remains struct {
	Node     NodeID // whose replica has the most; 0 = nothing is left
	Replicas []RemainingReplica
}

// RemainingReplica is a replica of such a shard.
type RemainingReplica struct {
	Node    NodeID
	Lost    bool
	UntilMs int64 // unless it is lost: it has all writes up to this time
	LostMs  int64 // if it is lost: since when
}

// Problem is something that is wrong now, in words, with what helps.
type Problem struct {
	Code     string // stable, kebab-case: "node-dead", "shard-under-replicated"
	Severity Severity
	Summary  string // one sentence
	Help     string // what to do, or "nothing: …"
	Command  string // that does it or shows more, ready to copy; "" = there is none
	Node     NodeID // 0 = about none
	Shard    ShardID
	SinceMs  int64 // 0 = not known
}

// Severity of a problem.
type Severity string

const (
	SeverityCritical Severity = "critical" // requests fail or data may be lost
	SeverityWarning  Severity = "warning"  // less redundancy or balance than asked for
	SeverityInfo     Severity = "info"     // being worked on
)

// Event is something that happened in the cluster. Seq grows by one with each.
type Event struct {
	Seq    uint64
	TimeMs int64
	Kind   string // stable, kebab-case: "shard-split", "node-joined", "leader-elected"
	Node   NodeID
	Shard  ShardID
	Detail string // in words
}

// PlannedStep is one step that a rebalance would take.
type PlannedStep struct {
	Kind   string // "move-replica", "move-leader", "split", "merge", "add-replica", "remove-replica"
	Shard  ShardID
	From   NodeID // 0 = none
	To     NodeID // 0 = none
	Bytes  int64  // to be copied
	Reason string // in words
}
