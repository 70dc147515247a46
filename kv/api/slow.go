package api

import "github.com/quorate-db/quorate/kv"

// Phase is one thing that a request has spent time on.
type Phase struct {
	Name        string  `json:"name"` // such as "sync"; later releases may add names
	DurationMs  float64 `json:"duration_ms"`
	Description string  `json:"description"`
}

// SlowRequest is an operation on keys that took longer than the setting slow_threshold.
type SlowRequest struct {
	ID         string      `json:"id"`
	TraceID    string      `json:"trace_id,omitempty"`
	Time       Time        `json:"time"` // when it arrived
	Duration   kv.Duration `json:"duration"`
	DurationMs float64     `json:"duration_ms"`
	Op         string      `json:"op"`
	// Key is its first key, or the locked one that held it up. It is missing if the token that asks may
	// not read it. Decode returns it in either form.
	Key          *string    `json:"key,omitempty"`
	KeyB64       []byte     `json:"key_b64,omitempty"`
	Token        string     `json:"token,omitempty"` // the id
	TokenName    string     `json:"token_name,omitempty"`
	Shard        kv.ShardID `json:"shard,omitempty"`
	Node         string     `json:"node"` // that received it
	NodeName     string     `json:"node_name"`
	ServedBy     string     `json:"served_by,omitempty"` // the node that it waited for longest
	ServedByName string     `json:"served_by_name,omitempty"`
	Code         string     `json:"code,omitempty"` // of the problem; "" = a success
	Phase        string     `json:"phase"`          // the name of the longest phase
	Cause        string     `json:"cause"`          // its description
	Phases       []Phase    `json:"phases"`
}

// SlowRequests holds the latest slow requests of a cluster, the latest to end first.
type SlowRequests struct {
	Threshold kv.Duration   `json:"threshold"`
	Requests  []SlowRequest `json:"requests"`
	Missing   []MissingNode `json:"missing"`
}
