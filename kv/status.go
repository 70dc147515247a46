package kv

import "time"

// ReplicaLagMax is the lag up to which a follower can take over at once. A follower's lag is how long ago its
// leader committed the oldest entry that the follower has not confirmed. It includes one round trip.
const ReplicaLagMax = 2 * time.Second

// Role is what a replica is in its shard right now.
type Role string

const (
	RoleLeader    Role = "leader"
	RoleFollower  Role = "follower"
	RoleCandidate Role = "candidate"
	RoleLearner   Role = "learner" // follows without a vote
	RoleStopped   Role = "stopped"
)

// Member is one server of a shard's Raft configuration.
type Member struct {
	ID    ServerID
	Voter bool
}

// ReplicaStatus is a replica's own view of itself and of its shard.
type ReplicaStatus struct {
	ID      ServerID
	Role    Role
	Term    uint64
	Leader  NodeID // zero: not known
	Members []Member

	LastIndex    uint64 // of the log
	LastTerm     uint64 // of the log's last entry; only while no leader is known
	CommitIndex  uint64
	AppliedIndex uint64 // of the state machine
	// LeaderReady: leads, and its first entry of the term is applied.
	LeaderReady bool
	// Lags has the lag of each other member, if the replica leads. See ReplicaLagMax.
	Lags map[ServerID]time.Duration
	// Received is how many bytes of a snapshot have arrived that the replica is receiving, 0 if it
	// receives none.
	Received int64
	// Failure describes why a replica stopped, "" if it runs.
	Failure string
	// Problem is what is wrong with a replica that runs all the same, nil otherwise.
	Problem *Problem
}
