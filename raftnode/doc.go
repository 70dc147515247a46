// Package raftnode is the Raft side of one node. A Host runs the node's replicas. A Replica is
// one server of one shard's Raft group: it proposes commands, confirms read indexes, takes and
// moves snapshots, and changes the group's membership. Only internal/adapter and raftlog import
// hashicorp/raft.
//
// # Structure of a replica
//
// A Replica lives as long as its record. Inside, an instance is one run of raft.Raft with its
// transport. It is replaced after a snapshot was installed, and when the library is stuck. The
// state machine and the log stores outlive instances. One goroutine, the supervisor, owns the
// instance: it reacts to changes of leadership, and only it starts and stops Raft.
//
// # Files
//
// The host and its replicas:
//
//	host.go, host_replicas.go     open and close the host; create and destroy replicas
//	replica.go, start.go          the supervisor; what precedes each run of Raft
//	statemachine.go, owner.go     the machine's interface; what Raft asks of its replica
//	record.go, configuration.go   a replica's stored record; its members
//	membership.go                 add, promote and remove members; transfer leadership
//	permit.go                     what a replica may do; internal/standing has the rules
//	options.go, hooks.go, status.go, errors.go
//
// Writes and reads:
//
//	propose.go, queue.go          group commands into entries
//	versions.go, close.go         assign versions; close a shard through a version
//	clock.go                      the leader's bounded clock (R8)
//	readindex.go, probe.go        confirm read indexes (R7)
//	freshness.go                  bound the age of stale reads
//
// Messages:
//
//	handlers.go                   receive requests; decide on votes
//	sleep.go                      heartbeats of idle shards (R19)
//	lateness.go                   timeouts on a node without CPU time
//	internal/adapter              run the library; send and batch its requests
//	internal/flow                 send as fast as a link carries
//	internal/wire                 encoding
//
// Logs and snapshots:
//
//	logs.go, logstore.go          the node's log stores; one replica's log
//	logsize.go, logbudget.go      measure and truncate logs (R10)
//	followers.go                  which entries the members still need
//	snapshot.go, save.go          take snapshots; retry a failed flush (R15)
//	snapshot_files.go             snapshots that are stored as files
//	snapshot_send.go, snapshot_receive.go, snapshot_wire.go
//	                              stream and stage snapshots (R11)
//	snapshot_resume.go            continue an interrupted transfer
//	throttle.go                   slow writes that would outrun a transfer
//
// Failures:
//
//	failover.go                   start an election early when the leader is gone
//	elections.go                  bound the elections that run at once (R20)
//	stall.go, slowdisk.go, sideline.go
//	                              disks that hang or are slow (R13)
//	watchdog.go                   leaders that commit nothing (R13)
//	room.go                       full disks
//	marks.go, cutlog.go, logcheck.go
//	                              logs that lost entries or are damaged (R16)
//	repair.go                     damaged states (R17)
//	doubt.go                      old copies of a data directory (R18)
//	alone.go, conclude.go         continue after a majority is lost
//
// Helpers: distance.go, waiters.go. Faults for tests: seams.go, planted_on.go, planted_off.go.
//
// # Words
//
// A log is truncated on purpose, and cut by damage. A mark records how far a log was synced. A probe
// asks another replica for its term and progress. A placeholder is the entry that begins an empty log.
//
// # Invariants
//
// The code cites these numbers. "Rule" refers to docs/internals/protocols.md.
//
//	R1  A message contains the server ids of both ends, and only the addressed replica accepts it.
//	    Traffic never creates a replica. (Rules 1, 2)
//	R2  The library's heartbeat fast path is never used: it changes term and state concurrently
//	    with the main loop. (hashicorp/raft #695)
//	R3  A replica without a configuration never stands for election. It votes only if it has
//	    neither state nor log, because then it has acknowledged nothing. (Rule 2)
//	R4  Every future of the library is answered: before Raft is shut down, the replica stops
//	    proposing, steps down, and waits for what is in flight. (On shutdown, the library abandons
//	    queued futures.)
//	R5  An entry carries its proposer's term and versions. An entry that the machine rejects was
//	    not applied and may be proposed again. (Rule 5)
//	R6  A leader is ready when the machine has applied a start-of-term entry of its term. Waits
//	    are on the machine's applied index. (Rule 6)
//	R7  A read index is confirmed by a majority of voters that state their term after the read
//	    began. (docs/internals/decisions/0005)
//	R8  A leader's clock counts only within a limit of the median of its voters' clocks. (Rule 8)
//	R9  Raft starts from the machine's own applied record, which is written in one batch with the
//	    data it describes. Log and state therefore cannot disagree unnoticed: a log that ends
//	    before the state, or contradicts it, is dropped; one that begins after it is a failure.
//	    (Rules 3, 4)
//	R10 The log is truncated only up to an applied index that has been flushed.
//	R11 While a snapshot arrives, it is staged beside the machine's state, and verified
//	    completely. Then Raft is stopped, the state replaced, and Raft started again. Raft itself
//	    never installs snapshots, so a silent sender blocks nothing, and no stale last index
//	    survives. (Rule 4, hashicorp/raft #697)
//	R12 A replica whose storage or machine has failed is mute from that moment: it sends no
//	    messages and answers none. Then it stops.
//	R13 A leader whose disk hangs is mute until the write returns, so that the others elect a new
//	    leader (hashicorp/raft #503, #614, #666). One whose disk is far slower than its followers'
//	    asks one of them to stand. Both refuse requests from then on, before Raft has noticed. A
//	    read error of the log counts as a disk that hangs, for up to a minute. A leader that has
//	    work and applies nothing, for any other reason, also asks another voter to stand.
//	R14 Votes depend on terms and logs alone, not on whether the receiver knows the candidate as a
//	    voter: the receiver's configuration may be the older one. The exception is an election
//	    while a leader is in office.
//	R15 Whatever is still complete in memory is written again after a failure: a state to be
//	    flushed, and an installed one. Until that succeeds, the log is kept, an installed state is
//	    not acknowledged, and the status reports a problem. A log entry or a vote has no second
//	    copy, so the first failure to write one ends the process (R12), even if the disk was only
//	    full.
//	R16 A mark beside the log records how far the log was synced. A replica whose log ends before
//	    its mark at start has lost entries that it acknowledged. Until a leader has sent entries
//	    at least as new as the mark, it does not stand for election, and votes only for
//	    candidates whose log is at least as new as the mark.
//	R17 A replica whose state is damaged or lost keeps its log and its vote. It does not stay the
//	    leader while a voter is whole, and applies nothing while it fetches the leader's state. A
//	    leader that applies nothing proposes nothing. (Rule 25)
//	R18 A replica in doubt may have forgotten entries and votes. It does not stand for election
//	    until it has caught up with a leader, or knows that no voter's log is newer. It votes only
//	    for a log as new as that of every other voter that it or they know, and only in a term
//	    above theirs. If it has led, it first drops the entries that it has proposed and not
//	    applied. Replicas exchange no messages with a node that has not vouched for theirs.
//	    (Rule 24)
//	R19 A leader's link to a follower sleeps when the follower has committed the whole log, or does not
//	    respond. One message for each pair of nodes then carries the heartbeats. A follower accepts
//	    such a beat only from its known leader, and it has no other effect than a heartbeat.
//	R20 A node asks for votes for a bounded number of shards at once: the meta shard at once, then
//	    shards with waiting requests, then the others in the order in which they asked.
//
// # Order of locks
//
// Host.mu, Replica.mu, then any of the small ones (queue, reader, inbox, pipeline, waiters).
// The small ones are leaves: while one is held, nothing is called that could take another.
// Callbacks of the mesh may run on the caller's goroutine, so no lock is held across a Send.
package raftnode
