// Package store is the deterministic state machine of one data shard, and the
// database that holds all replicas of a node.
//
// A Replica applies the entries of its Raft log in order and answers reads from
// consistent views. Its state is a pure function of the log: apply reads no clock, no
// randomness and no network. All replicas of a shard therefore have the same state at the
// same applied index, and Digest can prove it while they run.
//
// # Layout
//
// Integers in keys are big-endian. A space is a number that is private to the
// node and never used twice (protocols.md rule 14: spaces are used once).
//
//	0x01 shard                      the replica's state: applied index, floors, descriptor, pieces, homes
//	0x02 home  'q' issued id print  request by time → result
//	0x02 home  'r' id print ^issued  requests with a fingerprint by id
//	0x02 space 'c' version key      change index: what each version changed, and what it superseded
//	0x02 space 'd' escaped ^version  the records: every retained version of every key
//	0x02 space 'x' expires key      keys that expire
//	0x02 space 'l' key              locks of transactions over several shards
//	0x02 space 't' attempt key      their decisions
//	0x02 space 'e' 'i' 'k' 'v' …    leases and revisions of a keyspace: docs/internals/keyspaces.md
//	0x03 shard                      marks a replica that its left neighbour has absorbed
//
// A replica's range is a list of pieces, each in one space; several replicas may
// have pieces in one. Its homes are spaces with request ids, of which it writes the
// first. See layout.
//
// Every value starts with a CRC-32C of its key and content. It is checked
// whenever the value is read; a mismatch is an error, never a value.
//
// # Invariants
//
//	S1  The effects of an entry and the applied index that includes it are in one engine
//	    batch (protocols.md rule 3: data is a prefix of the log).
//	S2  Applied versions grow strictly and never exceed the ceiling that was applied before
//	    them; other entries are rejected whole (protocols.md rule 5: entries carry their term).
//	S3  A command's result depends on the log alone: not on how entries were batched, on
//	    restarts, on compactions, or on which spaces contain the data. A replica with several
//	    pieces and homes behaves, counts and stops exactly like one that was restored from
//	    its image, which has one of each.
//	S4  Range, generation and data of a response come from one engine view (protocols.md
//	    rule 15: answers come from one view).
//	S5  A restore becomes visible by one record, which is written after everything it refers
//	    to; until then the old state is complete (protocols.md rule 3: data is a prefix of the
//	    log).
//	S6  For each key, the newest record that is not a tombstone is never collected, nor is
//	    anything that a read at or above the horizon can see.
//	S7  A record is superseded by exactly one entry of the change index, which is collected
//	    together with it; collection reads nothing else.
//	S8  At any time, a key of a space is in a piece of at most one replica of the node. Once it
//	    is in none, it never is again, so data left there is never found.
//	S9  A request is remembered if and only if its date is at or above the request floor. If
//	    several homes contain the same request, the first in the list counts.
//	S10 A transaction of a request is applied at most once while the request is remembered. A
//	    single transaction is recognised by the request's identity, one of several by that and
//	    its number in the request, however the request is split into parts.
//	S11 Damaged data is replaced only by a complete image at or above the applied index, and is
//	    cut out of the tables only when nothing refers to it (protocols.md rule 25: damaged states
//	    are replaced in place).
package store
