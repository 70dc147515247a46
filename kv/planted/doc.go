// Package planted holds faults that are made on purpose, to prove that the
// tests would find them: a test that cannot fail proves nothing.
//
// They exist only in binaries that are built with the tag "planted" and the overlay of
// internal/testing/plant. Without the tag, On is a constant false.
package planted

// Fault names a planted fault.
type Fault int

// The faults. Each is a mistake that was made in some system, or almost in this one.
const (
	None Fault = iota
	// HeartbeatFastPath: heartbeats change term and state concurrently with Raft's main loop
	// (R2).
	HeartbeatFastPath
	// VerifyLeaderReads: the library's VerifyLeader instead of a read index (R7).
	VerifyLeaderReads
	// ReadWithoutQuorum: a leader answers reads without confirming its leadership (R7).
	ReadWithoutQuorum
	// LocalReads: whichever node is asked answers a linearizable read from its own
	// replica (router invariant 6).
	LocalReads
	// AckBeforeSync: the Raft log reports entries as durable before they are.
	AckBeforeSync
	// VoteForgotten: a vote is not stored.
	VoteForgotten
	// CutBeforeFlush: the log is cut although the state is not on disk (R10).
	CutBeforeFlush
	// AppliedApart: the applied index is not in the batch with its effects (S1).
	AppliedApart
	// ImageWithoutRequests: snapshots leave the request ids out.
	ImageWithoutRequests
	// ImageWithoutTombstones: snapshots leave out what hides older versions.
	ImageWithoutTombstones
	// NoDeduplication: request ids are not looked up.
	NoDeduplication
	// VersionsByClock: versions follow the leader's clock alone (S2).
	VersionsByClock
	// ForgottenCondition: a transaction's guards on versions hold always.
	ForgottenCondition
	// NewIDPerAttempt: the router's attempts have different request ids.
	NewIDPerAttempt
	// UnknownAsNotApplied: an attempt without an answer counts as not applied.
	UnknownAsNotApplied
	// LostAsNotApplied: a proposal whose leader lost its leadership does.
	LostAsNotApplied
	// StaleByHeartbeat: a replica is as fresh as its newest heartbeat.
	StaleByHeartbeat
	// StallIgnored: a leader whose disk hangs remains the leader (R13).
	StallIgnored
	// SplitWithoutRequests: a child that is split off does not remember request ids.
	SplitWithoutRequests
	// ChildFromZero: a child starts with an empty applied record, so that a replica
	// without the data can be built from the log alone.
	ChildFromZero
	// RemovedNodeReturns: a node that was removed may register again (P3).
	RemovedNodeReturns
	// ZonesIgnored: replicas are placed without regard to zones (P9).
	ZonesIgnored
	// RetiredVotes: a replica that was destroyed still votes (R1, R3).
	RetiredVotes
	// InitialFromZero: a shard's initial state begins at index 0, so that a later replica is
	// built from the log.
	InitialFromZero
	// ChildBeforeFlush: a child's replica is made before its state is on disk.
	ChildBeforeFlush
	// AbsorbUnfrozen: a shard is absorbed without waiting until all its replicas have
	// frozen.
	AbsorbUnfrozen
	// FrozenAnswers: a frozen shard continues to read and write.
	FrozenAnswers
	// RetryWithoutFence: a transaction over several shards is tried again without its fences.
	RetryWithoutFence
	// SuccessorFollowsOn: a recovered shard continues with the next version of the replica that
	// was left (rule 21).
	SuccessorFollowsOn
	// SuccessorWithoutRest: what the replica that was left had not applied is missing in the
	// recovered shard.
	SuccessorWithoutRest
	faults // above are those that simulated clusters find

	// The following are mistakes of a single shard in transactions over several. Tests of package
	// store find them.

	// DecisionsNameAttempts: an attempt's decision counts for any of its locks.
	DecisionsNameAttempts
	// EndedAttemptCommits: an attempt commits after a node was told that it never will.
	EndedAttemptCommits
	// OldAttemptCommits: so does one whose answer may be forgotten.
	OldAttemptCommits
	// DecisionIgnoresLocks: a decision writes a key that another attempt has locked.
	DecisionIgnoresLocks
	// QuestionForgetsAnswer: the question about an attempt ends it although it has committed.
	QuestionForgetsAnswer
	// AttemptBeforeRequest: a decision looks up the attempt before the request.
	AttemptBeforeRequest
	// ReadThroughLocks: reads do not wait for transactions that may write what they see.
	ReadThroughLocks

	// The following are found by ordinary tests of packages raftnode and store: see FindWith.

	// ClosedInFlight: a leader closes versions that an entry in flight may use (rule 22).
	ClosedInFlight
	// ClosedForgotten: a leader uses versions that it has closed (rule 22).
	ClosedForgotten
	// HeadsNotUpdated: the cache of newest records keeps what a key was before a write.
	HeadsNotUpdated
	// HeadsOfAllSpaces: the cache of newest records does not distinguish replicas that the node
	// has had of a key one after the other.
	HeadsOfAllSpaces
	// ApplyBeforeSync: a leader applies and answers commands before they are in its own log
	// (rule 23).
	ApplyBeforeSync
	// CommitBeforeSync: a leader tells its followers too early that entries are committed (rule 23).
	CommitBeforeSync
	// TwoConfirm: a leader and one follower confirm a read index, however many voters there are.
	TwoConfirm
	// KeyspaceSplits: the shard of a keyspace agrees to split or merge (K1).
	KeyspaceSplits
	// KeyspaceWrittenAcross: a transaction over several shards locks a key of a keyspace to write it (K3).
	KeyspaceWrittenAcross
	// HorizonNotRounded: sweeps collect the changes of the compacted revision (K4).
	HorizonNotRounded

	// Simulated clusters find these too. They stand last, because released constants keep their values.

	// RevisionForNothing: a transaction that changes no key makes a revision (K2).
	RevisionForNothing
	// RevokeLeavesKeys: the keys of a lease outlive it (K5).
	RevokeLeavesKeys
	// LeasesNotSpared: a new leader revokes leases that could not be renewed.
	LeasesNotSpared
	// RevisionsFollowOn: a recovered keyspace continues with the next revision of the replica that was
	// left (K6).
	RevisionsFollowOn
)

var names = [...]string{
	"none", "heartbeat-fast-path", "verify-leader-reads", "read-without-quorum", "local-reads", "ack-before-sync",
	"vote-forgotten", "cut-before-flush", "applied-apart", "image-without-requests", "image-without-tombstones",
	"no-deduplication", "versions-by-clock", "forgotten-condition", "new-id-per-attempt", "unknown-as-not-applied",
	"lost-as-not-applied", "stale-by-heartbeat", "stall-ignored", "split-without-requests", "child-from-zero",
	"removed-node-returns", "zones-ignored",
	"retired-votes", "initial-from-zero", "child-before-flush", "absorb-unfrozen", "frozen-answers", "retry-without-fence",
	"successor-follows-on", "successor-without-rest",
	"", "decisions-name-attempts", "ended-attempt-commits", "old-attempt-commits", "decision-ignores-locks",
	"question-forgets-answer", "attempt-before-request", "read-through-locks",
	"closed-in-flight", "closed-forgotten", "heads-not-updated", "heads-of-all-spaces",
	"apply-before-sync", "commit-before-sync", "two-confirm",
	"keyspace-splits", "keyspace-written-across", "horizon-not-rounded",
	"revision-for-nothing", "revoke-leaves-keys", "leases-not-spared", "revisions-follow-on",
}

// String returns the fault's name.
func (f Fault) String() string { return names[f] }

// All returns the faults that simulated clusters find.
func All() []Fault {
	all := make([]Fault, 0, faults-1)
	for f := None + 1; f < faults; f++ {
		all = append(all, f)
	}
	return append(all, RevisionForNothing, RevokeLeavesKeys, LeasesNotSpared, RevisionsFollowOn)
}
