// Package shards is what a node does with its replicas beyond consensus. It joins raftnode and
// store, and serves the router and the control plane through their interfaces.
//
//	set.go, machine.go, meta.go   a node's Set, and the state machines as raftnode wants them
//	local.go, overdue.go          proposals and reads for the router; keys that expired long ago
//	replicas.go                   reports for the control plane
//	actions.go                    its orders: changes of members,
//	splits.go, merges.go          of ranges,
//	succession.go                 and a successor for a shard that has lost its majority
//	shapes.go, interrupted.go     finishing a split or merge on this node, also after a crash
//	sweeper.go, retention.go      commands that are due as time passes: expiry, old versions
//	transactions.go               locks and decisions that transactions left behind
//	keyspaces.go, revocations.go  keyspaces, and their expired leases
//	keyspace_recovery.go          the revision at which a recovered keyspace continues
package shards
