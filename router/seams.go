package router

import (
	"context"
	"time"

	"github.com/quorate-db/quorate/internal/proposal"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// Local gives access to this node's replicas. Its methods return kv.CodeNoReplica if this node
// runs no replica of the shard. They may be called from any goroutine.
type Local interface {
	// Propose has the shard apply an encoded command and returns the encoded result. It blocks
	// until then or until ctx ends, and keeps command. Only a leader proposes; other replicas
	// return kv.CodeNotLeader with a hint. The error's outcome is exact: OutcomeNotApplied
	// means that the command will never be applied.
	Propose(ctx context.Context, shard kv.ShardID, command []byte, versions uint32) ([]byte, error)
	// ProposeAfter is Propose for a command that needs kv.EntryFormatTransactions. The command
	// uses versions above after, which is zero or a version that a shard has answered.
	ProposeAfter(ctx context.Context, shard kv.ShardID, command []byte, versions uint32, after kv.Version) ([]byte, error)
	// CloseThrough returns when the shard will never write anything at or below a version that a
	// shard has answered, except for transactions that hold locks. The state machine may not know
	// that. If it needs a log entry, that has the given command, which must change nothing, and
	// logged is true. Only a leader does it.
	CloseThrough(ctx context.Context, shard kv.ShardID, through kv.Version, command []byte) (logged bool, err error)
	// ReadIndex returns when the replica has applied every write that was acknowledged before
	// the call.
	ReadIndex(ctx context.Context, shard kv.ShardID) error
	// Read answers from the replica's present state, without waiting.
	Read(shard kv.ShardID, req *kvpb.ReadRequest) (*kvpb.ReadResponse, error)
	// Leader returns the shard's leader as the replica knows it, false if it knows none. It is
	// cheap.
	Leader(shard kv.ShardID) (kv.NodeID, bool)
	// AwaitRecent returns when the replica has applied every write that was acknowledged longer
	// than bound ago. It asks the leader only if the replica cannot know that by itself.
	AwaitRecent(ctx context.Context, shard kv.ShardID, bound time.Duration) error
	// AwaitApplied returns when the replica has applied the entry with an index.
	AwaitApplied(ctx context.Context, shard kv.ShardID, index uint64) error
}

// FormatProposer is a Local that proposes commands of every entry format. Without it, a router
// proposes only those up to kv.EntryFormatTransactions.
type FormatProposer interface {
	// ProposeCommand is ProposeAfter for a command that names the entry format that it needs.
	ProposeCommand(ctx context.Context, shard kv.ShardID, command kv.EntryCommand, after kv.Version) ([]byte, error)
}

// proposeThroughLocal stands in for Options.Propose. It picks the method of Local that fits the format.
func (o *Options) proposeThroughLocal(ctx context.Context, shard kv.ShardID, p proposal.Proposal) ([]byte, error) {
	if p.Format <= kv.EntryFormatPlain {
		return o.Local.Propose(ctx, shard, p.Data, p.Versions)
	}
	if local, ok := o.Local.(FormatProposer); ok {
		return local.ProposeCommand(ctx, shard, p.EntryCommand, p.Pack())
	}
	if p.Format > kv.EntryFormatTransactions {
		return nil, kv.Errorf(kv.CodeInvalid, kv.OutcomeNotApplied, "this node's replicas cannot write log entries of format %d", p.Format)
	}
	return o.Local.ProposeAfter(ctx, shard, p.Data, p.Versions, p.Pack())
}

// Map is this node's view of the shard map. It may be behind, and may then have gaps. Callers
// must not change the descriptors, which are shared.
type Map interface {
	// Lookup returns the shard that owns key. The key may be empty.
	Lookup(key []byte) (*kvpb.ShardDescriptor, bool)
	// Overlapping returns the shards that own parts of [start, end) in ascending order. An
	// empty end means no bound.
	Overlapping(start, end []byte) []*kvpb.ShardDescriptor
	// Learn stores a descriptor that a shard has sent about itself, if it is newer.
	Learn(*kvpb.ShardDescriptor)
}

// Peers sends requests to other nodes.
type Peers interface {
	// Call sends a request to a node and blocks until the answer or the end of ctx, which must
	// have a deadline. It owns req. It returns kv.CodeUnavailable (not applied) if the request
	// was certainly not sent, kv.CodeOutcomeUnknown if it may have arrived but has no answer,
	// otherwise the handler's own error.
	Call(ctx context.Context, node kv.NodeID, method uint16, req []byte) ([]byte, error)
	// Handle registers the handler of a method. The handler must not block. It owns req, and
	// calls reply exactly once, from any goroutine.
	Handle(method uint16, handler func(from kv.NodeID, req []byte, reply func(resp []byte, err error)))
}

// The methods of forwarded requests. The numbers are part of the wire format between nodes;
// raftnode/peer lists them all.
const (
	methodForwardRead    uint16 = 32
	methodForwardPropose uint16 = 33
	methodAttempt        uint16 = 34
	methodTail           uint16 = 48
)
