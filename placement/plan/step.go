package plan

import (
	"fmt"
	"strings"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/placement/metapb"
)

// StepKind names what a step does.
type StepKind string

const (
	// StepAddNonvoter makes Server follow the meta shard.
	StepAddNonvoter StepKind = "add-nonvoter"
	// StepPromote gives Server a vote in the meta shard.
	StepPromote StepKind = "promote"
	// StepRemoveMember removes Server from the meta shard.
	StepRemoveMember StepKind = "remove-member"
	// StepCreateShards proposes the initial Shards.
	StepCreateShards StepKind = "create-shards"
	// StepReport records what shards report of themselves.
	StepReport StepKind = "report-descriptors"
	// StepTransfer asks From to transfer the leadership of Shard to To.
	StepTransfer StepKind = "transfer-leader"

	// These propose Command.
	StepBeginMove    StepKind = "begin-move"
	StepCancelMove   StepKind = "cancel-move"
	StepBeginSplit   StepKind = "begin-split"
	StepEndSplit     StepKind = "end-split"
	StepBeginMerge   StepKind = "begin-merge"
	StepAdvanceMerge StepKind = "advance-merge"
	StepNodeRemoved  StepKind = "forget-node"
	StepEndOperation StepKind = "end-operation"
	StepEvents       StepKind = "append-events"
	StepAllowEntries StepKind = "allow-entries"

	// StepAddReplica, StepPromoteReplica and StepRemoveReplica ask From, which leads
	// Shard, to change its configuration by Server.
	StepAddReplica     StepKind = "add-replica"
	StepPromoteReplica StepKind = "promote-replica"
	StepRemoveReplica  StepKind = "remove-replica"

	// StepSplit asks From, which leads Shard, to split it.
	StepSplit StepKind = "split"
	// StepFreeze, StepAbsorb, StepRefuse and StepUnfreeze take Merge one stage on;
	// From leads the shard that is asked.
	StepFreeze   StepKind = "freeze"
	StepAbsorb   StepKind = "absorb"
	StepRefuse   StepKind = "refuse-absorb"
	StepUnfreeze StepKind = "unfreeze"
	// StepRecover asks From to make the successor of Shard that Recovery names.
	StepRecover StepKind = "recover"
)

// Step is one small change, safe to repeat and safe to fail.
type Step struct {
	Kind    StepKind
	Server  kv.ServerID
	Shards  []*kvpb.ShardDescriptor
	Reports []*metapb.DescriptorReport
	Shard   kv.ShardID
	From    kv.NodeID
	To      kv.NodeID
	Command *metapb.Command
	Split   *metapb.Split
	Merge   *metapb.Merge
	Right   *kvpb.ShardDescriptor // StepAbsorb; StepRecover: Shard
	Bytes   int64                 // that a move copies, or a split or a recovery reads
	Why     string                // in words; of what begins something
	Text    string                // what it does, in words; "" = by its kind
	ForGoal bool                  // it leads to Input.Goal, and Text becomes an event

	Recovery *metapb.Recovery
	Keyspace *metapb.ShardRequest
}

// Key names what a step works on. Steps with the same key exclude one another.
type Key string

// shardKey is the key of what changes a shard's replicas or its range.
func shardKey(shard kv.ShardID) Key { return Key("shard " + shard.String()) }

// SplitKey is the key of the decision to split a shard. After a refused split, that decision
// alone is postponed.
func SplitKey(shard kv.ShardID) Key { return Key("split of " + shard.String()) }

func leaderKey(shard kv.ShardID) Key { return Key("leader of " + shard.String()) }

// Key returns the step's key.
func (s Step) Key() Key {
	switch s.Kind {
	case StepAddNonvoter, StepPromote, StepRemoveMember:
		return "meta members"
	case StepTransfer:
		return leaderKey(s.Shard)
	case StepBeginSplit:
		return SplitKey(s.Shard)
	case StepCreateShards, StepReport, StepEvents, StepEndOperation, StepAllowEntries:
		return Key(s.Kind)
	case StepNodeRemoved:
		return Key("node " + s.From.String())
	default:
		return shardKey(s.Shard)
	}
}

// Timeout returns how long the step may take. Steps that read a whole shard or wait for
// replicas may take longer.
func (s Step) Timeout() time.Duration {
	switch s.Kind {
	case StepSplit, StepRecover:
		return LongTimeout + ReadTime(s.Bytes)
	case StepAbsorb, StepFreeze:
		return freezeMax + ReportEvery // meanwhile the shard answers nothing
	default:
		return StepTimeout
	}
}

// String describes the step.
func (s Step) String() string {
	if s.Text != "" {
		return s.Text
	}
	switch s.Kind {
	case StepAddNonvoter:
		return fmt.Sprintf("let node %s follow the meta shard", s.Server.Node)
	case StepPromote:
		return fmt.Sprintf("give node %s a vote in the meta shard", s.Server.Node)
	case StepRemoveMember:
		return fmt.Sprintf("take node %s out of the meta shard", s.Server.Node)
	case StepCreateShards:
		return fmt.Sprintf("create the initial shards (%d)", len(s.Shards))
	case StepReport:
		ids := make([]string, len(s.Reports))
		for i, r := range s.Reports {
			ids[i] = kv.ShardID(r.Shard.Shard).String()
		}
		return "update the shard map: " + strings.Join(ids, " ")
	case StepTransfer:
		return fmt.Sprintf("move the leader of shard %s from %s to %s", s.Shard, s.From, s.To)
	case StepAddReplica:
		return fmt.Sprintf("let node %s follow shard %s", s.Server.Node, s.Shard)
	case StepPromoteReplica:
		return fmt.Sprintf("give node %s a vote in shard %s", s.Server.Node, s.Shard)
	case StepRemoveReplica:
		return fmt.Sprintf("take node %s out of shard %s", s.Server.Node, s.Shard)
	default:
		return fmt.Sprintf("%s shard %s", s.Kind, s.Shard)
	}
}
