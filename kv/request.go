package kv

import (
	"time"

	"github.com/quorate-db/quorate/kv/kvpb"
)

// Consistency is what a read asks for.
type Consistency string

const (
	// Linearizable sees every write that was acknowledged before the read began.
	Linearizable Consistency = "linearizable"
	// Snapshot sees every write that was acknowledged before the read began, in one state of all
	// shards that are read. Of two writes to different shards that were made meanwhile, it may see
	// only the later one.
	Snapshot Consistency = "snapshot"
	// Stale is answered by whichever replica is nearest, from what it has.
	Stale Consistency = "stale"
)

// ReadOptions qualify a read. The zero value is a linearizable read of the
// current version.
type ReadOptions struct {
	Consistency  Consistency   // "" = Linearizable
	MaxStaleness time.Duration // with Stale: the state holds all that was acknowledged longer ago; 0 = any state
	At           Version       // read the state as of this version; 0 = current
	MinVersion   Version       // wait until the replica has applied this version
	View         *View         // one consistent state with other reads; nil = each read by itself
	Locked       bool          // MultiGet: lock the keys meanwhile, because they change all the time
	Keyspace     string        // not empty: fail unless the keys are in the open keyspace of this name
	AtRevision   int64         // instead of At: read a keyspace as of this revision
}

// Served describes which node answered a request and how.
type Served struct {
	Shard       ShardID
	Node        NodeID
	Consistency Consistency // what was served; "" for writes
	// LastVersion is the version up to which nothing that was read can change any more: the
	// shard's last one, or the one before Locked.
	LastVersion Version
	Locked      Version              // of reads: the oldest lock of a transaction over several shards, 0 = none
	NowMs       int64                // the shard's time
	Keyspace    *kvpb.KeyspaceStatus // of reads in a keyspace: its present, whatever was read
	At          Version              // with ReadOptions.AtRevision: the version that made the revision
}

// Reading is the answer to a read of one key. A nil Item means that the key does not exist.
type Reading struct {
	Item   *kvpb.Item
	Served Served
}

// ScanRequest asks for one page of a range, in order, over all shards.
type ScanRequest struct {
	Start, End []byte // [Start, End); an empty End has no bound
	Reverse    bool   // from End down to Start
	Limit      int    // items and common prefixes; 0 = ScanItemsDefault
	LimitBytes int    // keys and values; 0 = ScanBytesMax
	KeysOnly   bool
	Delimiter  []byte // fold keys that contain it after the first PrefixLen bytes
	PrefixLen  int
	Read       ReadOptions
}

// Page answers a ScanRequest. If More, the next page is the same request with
// Start (reverse: End) replaced by Resume.
type Page struct {
	Items          []*kvpb.Item
	CommonPrefixes [][]byte
	More           bool
	Resume         []byte
	Served         []Served // one per shard that was read
}

// Written is the answer to one transaction that ran. Its status is STATUS_OK or
// STATUS_CONDITION_FAILED; everything else is an error.
type Written struct {
	Result *kvpb.TxnResult
	// Replayed: the shard remembered this request id and answered again.
	Replayed bool
	Served   Served
}

// BatchResult is the answer to one operation of a batch. The operations are
// independent: each has its own outcome. Written counts only if Err is nil.
type BatchResult struct {
	Written Written
	Err     error
}

// WatchRequest asks for the changes of some ranges, over all shards.
type WatchRequest struct {
	Spans    []Span  // at least one; they do not overlap
	Since    Version // changes above it; 0 = those made from now on
	KeysOnly bool
	Touches  bool // also where only the expiry has changed
	Previous bool // also what each change replaced, where it fits: see kvpb.Change
}

// Changes are the next changes that a watch has found, maybe none.
type Changes struct {
	Changes []*kvpb.Change // by version, then key; all changes of a version come together
	Through Version        // no other change at or below it will follow
	Waiting string         // why the watch does not get any further; "" if it does
	// Of a watch within one keyspace: Through as a revision, and the latest status that was seen.
	ThroughRevision int64
	Keyspace        *kvpb.KeyspaceStatus
}
