package meta

import (
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/placement/metapb"
)

// The kinds of events (kv.Event.Kind).
const (
	EventNodeJoined    = "node-joined"
	EventNodeDead      = "node-dead"
	EventNodeBack      = "node-back"
	EventNodeDraining  = "node-draining"
	EventNodeActive    = "node-active"
	EventNodeRemoving  = "node-removing"
	EventNodeRemoved   = "node-removed"
	EventLeader        = "leader-elected"
	EventMetaLeader    = "meta-leader-elected"
	EventMoveStarted   = "move-started"
	EventMoveDone      = "move-done"
	EventMoveCancelled = "move-cancelled"
	EventSplit         = "shard-split"
	EventMerge         = "shards-merged"
	EventMergeRefused  = "merge-refused"
	EventConfig        = "config-changed"
	EventRebalance     = "rebalance-started"
	EventRecovered     = "cluster-recovered"
	EventRecovery      = "shard-recovery-started"
	EventShardBack     = "shard-recovered"
	EventRuleSet       = "rule-set"
	EventRuleDeleted   = "rule-deleted"
)

// EventsPerCommand and EventDetailMax bound what one AppendEvents brings.
const (
	EventsPerCommand = 256
	EventDetailMax   = 512
)

// RunningRemoval returns the operation that removes a node, nil if there is none.
func (s *State) RunningRemoval(node uint64) *metapb.Operation {
	for _, op := range s.history.operations {
		if op.Kind == string(kv.OperationRemoveNode) && op.State == string(kv.OperationRunning) && op.Node == node {
			return op
		}
	}
	return nil
}

// CountReplicas counts the replicas that shards have on a node.
func (s *State) CountReplicas(node uint64) int64 {
	n := int64(0)
	for _, h := range s.shards {
		if ReplicaOf(h.Current, node) != nil {
			n++
		}
	}
	return n
}

// votesOn reports whether a shard has a voter on a node.
func (s *draft) votesOn(node uint64) bool {
	return slices.ContainsFunc(s.shards, func(h *metapb.Shard) bool {
		return ReplicaOf(h.Current, node).GetRole() == kvpb.ReplicaRole_ROLE_VOTER
	})
}

// removeNode begins to remove a node, if enough others stay or no shard needs it. If that
// operation is already running, it is returned.
func (s *draft) removeNode(c *metapb.RemoveNode, at int64) *metapb.Result {
	known := s.Node(kv.NodeID(c.GetNode()))
	if known == nil {
		return refuse(kv.CodeNotFound, "no node %s", kv.NodeID(c.GetNode()))
	}
	if known.State == metapb.NodeState_NODE_REMOVED {
		return refuse(kv.CodeConflict, "node %s was removed already", known.Name)
	}
	if op := s.RunningRemoval(c.Node); op != nil {
		return s.noChange(&metapb.Result{Operation: op, Node: known})
	}
	stay := 0
	for _, n := range s.nodes {
		if n.Id != c.Node && (n.State == metapb.NodeState_NODE_ACTIVE || n.State == metapb.NodeState_NODE_DRAINING) {
			stay++
		}
	}
	rf := int(s.config.ReplicationFactor)
	switch {
	case stay < rf && (s.firstLevel() || s.votesOn(c.Node)):
		return refuse(kv.CodeConflict, "without node %s there would be %d nodes for %d replicas of each shard: add a node first, or lower the "+
			"replication factor (quorate config set replication_factor=%d)", known.Name, stay, rf, max(1, stay))
	case s.RunningOperations() >= operationsRunning:
		return refuse(kv.CodeOverloaded, "too many operations are under way")
	}
	if err := s.checkRemovalByRules(c.Node); err != nil {
		return &metapb.Result{Error: kv.ToWire(err)}
	}
	record := proto.CloneOf(known)
	record.State = metapb.NodeState_NODE_REMOVING
	s.putNode(record)
	op := s.begin(at, kv.OperationRemoveNode, &metapb.Operation{
		Target: "node " + known.Name, Node: c.Node, Total: s.CountReplicas(c.Node), Cancellable: true,
	})
	s.event(at, EventNodeRemoving, c.Node, 0, fmt.Sprintf("node %s is being removed: its %d replicas move off", known.Name, op.Total))
	return &metapb.Result{Operation: op, Node: record}
}

// beginRebalance begins to even out replicas and leaders. If that operation is already running,
// it is returned.
func (s *draft) beginRebalance(at int64) *metapb.Result {
	if op := s.RunningRebalance(); op != nil {
		return s.noChange(&metapb.Result{Operation: op})
	}
	switch {
	case s.clusterID == "":
		return refuse(kv.CodeConflict, "the cluster is not founded yet")
	case s.RunningOperations() >= operationsRunning:
		return refuse(kv.CodeOverloaded, "too many operations are under way")
	}
	op := s.begin(at, kv.OperationRebalance, &metapb.Operation{Target: "the cluster", Cancellable: true})
	s.event(at, EventRebalance, 0, 0, "replicas and leaders are being balanced")
	return &metapb.Result{Operation: op}
}

// RunningRebalance returns the running rebalance, nil if there is none.
func (s *State) RunningRebalance() *metapb.Operation {
	for _, op := range s.history.operations {
		if op.Kind == string(kv.OperationRebalance) && op.State == string(kv.OperationRunning) {
			return op
		}
	}
	return nil
}

// endOperation ends an operation, or cancels it. Cancelling undoes what the operation began, as far
// as possible.
func (s *draft) endOperation(c *metapb.EndOperation, at int64) *metapb.Result {
	op := s.Operation(c.GetId())
	state := kv.OperationState(c.State)
	switch {
	case op == nil:
		return refuse(kv.CodeNotFound, "no operation %d, or it ended long ago", c.GetId())
	case op.State != string(kv.OperationRunning):
		return refuse(kv.CodeConflict, "operation %d is over: %s", op.Id, op.State)
	case state != kv.OperationDone && state != kv.OperationFailed && state != kv.OperationCancelled:
		return refuse(kv.CodeInvalid, "no such final state: %q", c.State)
	case state == kv.OperationCancelled && !op.Cancellable:
		return refuse(kv.CodeConflict, "operation %d (%s of %s) cannot be cancelled any more", op.Id, op.Kind, op.Target)
	case len(c.Error) > EventDetailMax:
		return refuse(kv.CodeTooLarge, "a reason has at most %d bytes", EventDetailMax)
	}
	if r := s.Recovery(kv.ShardID(op.Shard)); r != nil && r.Operation == op.Id {
		s.changes.recoveries = without(s.changes.recoveries, r.Shard, (*metapb.Recovery).GetShard)
	}
	if state == kv.OperationCancelled {
		if err := s.undo(op, at); err != nil {
			return &metapb.Result{Error: kv.ToWire(err)}
		}
	}
	if kv.OperationKind(op.Kind) != kv.OperationMerge || state != kv.OperationCancelled {
		s.end(at, op.Id, state, c.Error)
	}
	return &metapb.Result{Operation: s.Operation(op.Id)}
}

// undo reverts what a cancelled operation began.
func (s *draft) undo(op *metapb.Operation, at int64) error {
	switch kv.OperationKind(op.Kind) {
	case kv.OperationRemoveNode:
		known := s.Node(kv.NodeID(op.Node))
		if known.GetState() != metapb.NodeState_NODE_REMOVING {
			return nil
		}
		record := proto.CloneOf(known)
		record.State = metapb.NodeState_NODE_ACTIVE
		s.putNode(record)
		for _, m := range s.changes.moves {
			if m.Reason == metapb.MoveReason_MOVE_LEAVING && m.Remove.GetNode() == op.Node {
				s.cancel(m, at)
			}
		}
		s.event(at, EventNodeActive, op.Node, 0, fmt.Sprintf("node %s stays: its removal was cancelled", known.Name))
	case kv.OperationMove:
		if m := s.Move(kv.ShardID(op.Shard)); m != nil && m.Operation == op.Id {
			s.cancel(m, at)
		}
	case kv.OperationMerge:
		return s.undoMerge(op, at)
	}
	return nil
}

// undoMerge abandons a merge. The operation ends only when the right shard is unfrozen.
func (s *draft) undoMerge(op *metapb.Operation, at int64) error {
	m := s.Merge(kv.ShardID(op.Shard))
	if m == nil || m.Operation != op.Id {
		return nil
	}
	to := metapb.MergeStage_MERGE_REFUSING
	switch m.Stage {
	case metapb.MergeStage_MERGE_ALIGNING:
		to = metapb.MergeStage_MERGE_ENDED
	case metapb.MergeStage_MERGE_FREEZING, metapb.MergeStage_MERGE_FROZEN:
	default:
		return kv.Errorf(kv.CodeConflict, kv.OutcomeNotApplied, "the merge of shards %d and %d is being given up already", m.Left, m.Right)
	}
	r := s.advanceMerge(&metapb.AdvanceMerge{Left: m.Left, Right: m.Right, From: m.Stage, To: to, Why: whyCancelled}, at)
	if r.Error != nil {
		return kv.FromWire(r.Error)
	}
	return nil
}

func (s *draft) appendEvents(c *metapb.AppendEvents) *metapb.Result {
	if len(c.GetEvents()) == 0 || len(c.Events) > EventsPerCommand {
		return refuse(kv.CodeInvalid, "want 1 to %d events at a time", EventsPerCommand)
	}
	for _, e := range c.Events {
		if e.GetKind() == "" || len(e.Kind) > nameBytesMax || len(e.Detail) > EventDetailMax {
			return refuse(kv.CodeInvalid, "an event has a kind and at most %d bytes of detail", EventDetailMax)
		}
	}
	for _, e := range c.Events {
		s.event(e.TimeMs, e.Kind, e.Node, e.Shard, e.Detail)
	}
	return &metapb.Result{}
}

// configChanges describes the differences between two settings.
func configChanges(a, b kv.ClusterConfig) string {
	var out []string
	for i := range kv.Settings {
		s := &kv.Settings[i]
		if from, to := s.Text(&a), s.Text(&b); from != to {
			out = append(out, fmt.Sprintf("%s: %s, was %s", s.Name, to, from))
		}
	}
	return strings.Join(out, "; ")
}
