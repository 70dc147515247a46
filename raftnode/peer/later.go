package peer

import (
	"strings"

	"github.com/quorate-db/quorate/kv"
)

// The methods with which nodes find and repair damage. Earlier releases lack them.
const (
	// raftnode
	MethodRepair Method = 12 // a damaged replica asks for a whole state
	MethodLogEnd Method = 13 // where a replica's log ends
	// 14 is wire.MethodBeats, and 15 is wire.MethodAppendPart.

	// internal/server
	MethodLineage Method = 100 // whether the sender's data directory is an old copy
	MethodCheck   Method = 101 // begins a check of stored data, or returns its result
	MethodDigest  Method = 102 // a replica's digest at a time
)

// The methods with which nodes show each other their load. Earlier releases lack them.
const (
	MethodHot     Method = 104 // the busiest keys in the node's sample
	MethodHistory Method = 120 // its load in the last hour
)

// The methods with which replicas keep what a lagging member needs. Earlier releases lack them.
const (
	MethodLogNeeded        Method = 20 // the oldest entry that a member needs
	MethodKeepImage        Method = 21 // the index of the image that the leader is sending
	MethodSnapshotPosition Method = 22 // where an interrupted transfer continues
)

// LacksMethod reports whether err is the answer of a node that has no handler for the method,
// because it runs an earlier release. Those releases mark that only by their text.
func LacksMethod(err error) bool {
	return err != nil && kv.CodeOf(err) == kv.CodeInvalid && strings.Contains(err.Error(), "is not served by node")
}
