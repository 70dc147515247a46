package api

import "github.com/quorate-db/quorate/kv"

// DataCheck is the running or latest check of the stored data of each node.
type DataCheck struct {
	Nodes []NodeCheck `json:"nodes"`
}

// NodeCheck is the check of one node's files, and of the replicas of the shards that it leads.
type NodeCheck struct {
	Node    string   `json:"node"`
	Name    string   `json:"name"`
	Running bool     `json:"running"`
	Began   Time     `json:"began,omitzero"` // absent if there was none since the node started
	Ended   Time     `json:"ended,omitzero"`
	Bytes   int64    `json:"bytes"`             // that were read on this node
	Shards  int      `json:"shards"`            // whose replicas were compared
	Damage  []string `json:"damage,omitempty"`  // what was found
	Skipped []string `json:"skipped,omitempty"` // what could not be checked
}

// DataCheckOf returns the document for the checks of nodes.
func DataCheckOf(checks []kv.NodeCheck) DataCheck {
	return DataCheck{List(checks, func(c *kv.NodeCheck) NodeCheck {
		return NodeCheck{
			Node: nodeOf(c.Node), Name: c.Name, Running: c.Running, Began: optionalTimeOf(c.BeganMs), Ended: optionalTimeOf(c.EndedMs),
			Bytes: c.Bytes, Shards: c.Shards, Damage: c.Damage, Skipped: c.Skipped,
		}
	})}
}
