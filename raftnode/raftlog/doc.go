// Package raftlog stores the durable state of Raft: the log and the stable values (term, vote)
// of a node's replicas, and the records of which replicas the node holds.
//
// There are two kinds of store behind the same contract. Shared holds all data shards of a
// node, so that one disk sync serves every shard that is writing. It begins as a synced Pebble
// database; after UseSegments it writes to segment files, and Pebble holds only checkpoints. Bolt
// is one raft-boltdb file per replica, for the meta shard. Guard wraps either with a write
// deadline.
//
// Invariants of every store of the package:
//
//	L1. A write that returned nil is on disk and survives any crash.
//	L2. The entries of a store are one contiguous run of indexes. A write that
//	    would leave a gap, or overwrite an entry, is refused and changes nothing.
//	    After everything was deleted, the next entry may have any index.
//	L3. A read returns exactly what was written under that key: the checksum
//	    also covers the replica and the position. Anything else is reported as
//	    kv.CodeCorrupt.
//	L4. An entry can be read only once it is durable.
//	L5. After a write has failed, no later write succeeds until the store is
//	    reopened. A sync is never retried, because the retry can falsely succeed
//	    after the kernel has dropped the dirty pages.
//	L6. A tombstoned server id is never accepted again
//	    (protocols.md rule 1: server ids are used once).
//
// Locks, in the order in which they may be taken: Shared.renewing, recordSet.writing, Shared.stores,
// Shared.life; recordSet.writing, ledger.writing, ledger.mu or recordSet.mu or entryCache.mu or
// Shared.life. tableRepair.swapping, segments.mu and breaker.mu come last. The turns are held during
// syncs, the mutexes only briefly.
package raftlog
