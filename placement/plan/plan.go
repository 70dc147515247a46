package plan

import (
	"cmp"
	"slices"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/internal/spread"
	"github.com/quorate-db/quorate/placement/meta"
	"github.com/quorate-db/quorate/placement/metapb"
)

// Liveness is the meta leader's judgement of a node.
type Liveness int

const (
	// Unheard: no report yet, and too early to call it dead.
	Unheard Liveness = iota
	// Alive: reports regularly.
	Alive
	// Dead: has not reported for DeadAfter.
	Dead
)

// Health is what the meta leader knows of a node from its reports.
type Health struct {
	Liveness Liveness
	LastSeen time.Time          // zero = never
	Report   *metapb.NodeReport // the last, its replicas ascending by shard; nil = none
	// SilentFor is how long it has not been heard of, counted from when this leader
	// could first have heard it.
	SilentFor time.Duration
	// Steady: it has been alive for long enough to be given replicas.
	Steady bool
	// Via is the node that has relayed its reports for DeadAfter, because it cannot
	// reach this one; 0 = they come directly.
	Via kv.NodeID
	// SlowDisk and BadlyLinked: within UnfitRest, its disk was slow, or broken links were blamed
	// on it. It leads only shards that have no better node.
	SlowDisk, BadlyLinked bool
	// ClockAhead is how far its clock is ahead of this node's, as estimated from reports.
	ClockAhead time.Duration
	// FailedSince has the replicas on it that have stopped, and since when; nil = none.
	FailedSince map[kv.ShardID]time.Time
}

// Lead is the leader of a shard, and since when the meta leader has known it.
type Lead struct {
	Node  kv.NodeID
	Term  uint64
	Since time.Time
	// FrozenSince is when the shard was first heard to be frozen; zero = it is not.
	FrozenSince time.Time
}

// Input is all that a plan may depend on.
type Input struct {
	State   *meta.State
	Now     time.Time
	Self    kv.NodeID   // this node, which leads the meta shard
	Members []kv.Member // of the meta shard
	Commit  uint64      // of the meta shard
	Health  map[kv.NodeID]Health
	Leads   map[kv.ShardID]Lead
	// Moving has the shards whose leader was just told to hand over, and the new leader. Until
	// reports can have confirmed it, the new one counts as the leader.
	Moving map[kv.ShardID]kv.NodeID
	// Seen is since when this node has known each change under way, by a monotonic clock.
	Seen map[ChangeKey]time.Time
	// Busy has the keys of steps under way or waiting to be tried again.
	Busy map[Key]bool
	// Waiting has why the last step of a key failed.
	Waiting map[Key]string
	// Farthest is the longest round trip from this node to another.
	Farthest time.Duration
	// Leading is how long this node has led the meta shard. It has not heard from
	// every node before DeadAfter.
	Leading time.Duration
	// Unserved has the shards without a leader that lives and is ready, and since when.
	Unserved map[kv.ShardID]time.Time
	// Goal is the last result of Revise.
	Goal spread.Goal

	dryRun bool // plan all transfers of leadership at once, however young the leaders are
}

// whyWaiting returns why the last step for a shard failed, "" if it did not.
func (in *Input) whyWaiting(shard kv.ShardID) string { return in.Waiting[shardKey(shard)] }

// Parameters of the planner, and of the loop and the agents that work with it.
const (
	Tick         = time.Second      // the loop plans at least as often
	ReportEvery  = time.Second      // interval of a node's reports
	DeadAfter    = 5 * time.Second  // a node without a report for this long is dead
	AliveAfter   = 3                // so many reports in a row bring a dead node back
	SteadyAfter  = 2 * time.Second  // a new node that lives for this long is given replicas
	FlapRest     = time.Minute      // likewise for a node that was dead before
	StageTrips   = 8                // round trips between nodes that a step or a stage of a merge may take in addition
	StepTimeout  = 10 * time.Second // for a step
	LongTimeout  = time.Minute      // for a step that reads a shard, beyond ReadTime
	StepsAtOnce  = 32               // concurrent steps
	TransferRest = 10 * time.Second // minimum interval between transfers of a shard's leadership

	transfersMax   = 4                // transfers of leadership that one round plans
	leaderStable   = 2 * time.Second  // a younger leader is not moved
	votersMax      = 5                // of the meta shard
	catchUpEntries = 256              // a replica that lags by no more has caught up
	failedAfter    = time.Minute      // a replica that has been stopped for this long is replaced
	mergeRest      = 10 * time.Minute // shards that changed later are not merged automatically
	hotAfter       = 30 * time.Second // a shard with a younger leader does not split by load
	freezeMax      = 2 * time.Second  // a merge whose shard is frozen for longer is abandoned
	strayAfter     = 5 * time.Second  // a shard that is frozen for so long without a merge is unfrozen
)

// Next returns the next steps. It is pure: the same input returns the same steps in the same
// order. The steps can be carried out in any order and repeated. Work that remains shows in the
// next input.
func Next(in Input) []Step {
	if in.State.ClusterID() == "" {
		return nil
	}
	v := newClusterView(&in)
	v.steps = append(v.steps, planMembers(v)...)
	v.steps = append(v.steps, planShards(v)...)
	v.steps = append(v.steps, planReports(&in)...)
	v.planRemovals()
	v.carryMoves()
	v.carrySplits()
	v.carryMerges()
	v.carryRecoveries()
	v.planBoundaries()
	v.planRepairs()
	pursueGoal(v)
	v.planSplits(splitsAtOnce)
	v.planMerges(v.mergesAtOnce())
	v.planBalance()
	v.steps = append(v.steps, planLeaders(v)...)
	v.endRebalance()
	v.steps = append(v.steps, planLevel(&in)...)
	kept := v.steps[:0]
	for _, s := range v.steps {
		if !in.Busy[s.Key()] {
			kept = append(kept, s)
		}
	}
	return kept
}

// replicaReport returns a node's last report of its replica of a shard, nil if there is none.
func (in *Input) replicaReport(node kv.NodeID, shard kv.ShardID) *metapb.ReplicaReport {
	replicas := in.Health[node].Report.GetReplicas()
	i, found := slices.BinarySearchFunc(replicas, uint64(shard), func(r *metapb.ReplicaReport, id uint64) int {
		return cmp.Compare(r.Shard, id)
	})
	if !found {
		return nil
	}
	return replicas[i]
}

func (in *Input) alive(node kv.NodeID) bool { return in.Health[node].Liveness == Alive }

// zoneOf returns the node's zone. A node without one counts as its own zone.
func zoneOf(n *metapb.Node) string {
	if n.Zone != "" {
		return "zone " + n.Zone
	}
	return "node " + kv.NodeID(n.Id).String()
}
