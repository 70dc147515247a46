package kv

// NodeCheck is the running or latest check of a node's stored data. It reads every file, and compares
// the replicas of the shards that the node leads.
type NodeCheck struct {
	Node    NodeID
	Name    string
	Running bool
	// BeganMs is zero if there was no check since the node started, EndedMs while it runs.
	BeganMs, EndedMs int64
	Bytes            int64 // that were read on this node
	Shards           int   // whose replicas were compared
	// Damage describes what was found, Skipped what could not be checked.
	Damage, Skipped []string
}
