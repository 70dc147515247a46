package timing

import (
	"encoding/binary"
	"encoding/hex"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/quorate-db/quorate/kv"
)

// NewID returns an id for a request: 64 random bits in hexadecimal. It must be unique, not secret.
func NewID() string {
	var bits [8]byte
	var text [16]byte
	binary.BigEndian.PutUint64(bits[:], rand.Uint64())
	hex.Encode(text[:], bits[:])
	return string(text[:])
}

// Parent is the trace context that a client has sent (W3C Trace Context), unchecked.
type Parent struct {
	TraceParent string
	TraceState  []string // its header lines
}

// TraceID returns the id of the client's trace, "" if there is no valid one. As the standard demands, an
// invalid traceparent is no error.
func (p Parent) TraceID() string {
	parts := strings.SplitN(p.TraceParent, "-", 5)
	if len(parts) < 4 || parts[0] == "ff" || parts[0] == "00" && len(parts) > 4 {
		return ""
	}
	for i, digits := range [...]int{2, 32, 16, 2} {
		if len(parts[i]) != digits || strings.Trim(parts[i], "0123456789abcdef") != "" {
			return ""
		}
	}
	if strings.Trim(parts[1], "0") == "" || strings.Trim(parts[2], "0") == "" {
		return ""
	}
	return strings.Clone(parts[1])
}

// Record describes a request that has ended. Nodes send it to each other as JSON.
type Record struct {
	ID        string        `json:"id"`
	TraceID   string        `json:"trace_id,omitempty"`
	Node      kv.NodeID     `json:"-"` // that received it; set in a List
	Started   time.Time     `json:"started"`
	Duration  time.Duration `json:"duration"`
	Op        kv.ClientOp   `json:"op"`
	Key       []byte        `json:"key,omitempty"` // its first key, or the locked one that held it up
	Token     string        `json:"token,omitempty"`
	TokenName string        `json:"token_name,omitempty"`
	Shard     kv.ShardID    `json:"shard,omitempty"`
	ServedBy  kv.NodeID     `json:"served_by,omitempty"`
	Code      kv.Code       `json:"code,omitempty"` // of the error
	Phases    Phases        `json:"phases"`
	// Attempt marks a forwarded attempt that failed, as the node that it was forwarded to saw it. The
	// request's own node got no phases from it.
	Attempt bool `json:"attempt,omitempty"`
}

// Finish ends the last lap, and fills in what the timeline knows of a request.
func (t *Timeline) Finish(r *Record) {
	t.Lap(Respond)
	r.Phases, r.Shard, r.ServedBy = t.Phases(), kv.ShardID(t.shard.Load()), kv.NodeID(t.node.Load())
	r.ID, r.Duration = t.id, r.Phases.Total()
	if key := t.locked.Load(); key != nil && r.Phases.Longest() == Lock {
		r.Key = *key
	}
}

// Explain adds what a failed attempt knows: the time in which the request had no answer, or looked for
// another leader, was spent on the attempt's phases. That is how a slow disk shows whose node has handed its
// shards over.
func (r *Record) Explain(attempt *Record) {
	for p, d := range attempt.Phases.All() {
		for _, from := range [...]Phase{Unanswered, Leader} {
			if moved := min(d, r.Phases[from]); p != Leader {
				r.Phases[from] -= moved
				r.Phases[p] += moved
				d -= moved
			}
		}
	}
	if longest := r.Phases.Longest(); longest == attempt.Phases.Longest() {
		r.Shard, r.ServedBy = attempt.Shard, attempt.Node
	}
}

// Ended returns when the request ended.
func (r *Record) Ended() time.Time { return r.Started.Add(r.Duration) }

// Query selects slow requests. Its zero value selects all.
type Query struct {
	Node  kv.NodeID `json:"-"`               // that received them
	ID    string    `json:"id,omitempty"`    // of the request or of its trace
	Since time.Time `json:"since,omitzero"`  // they ended then or later
	Limit int       `json:"limit,omitempty"` // only the latest
}

// Matches reports whether a request has the id and the time that q asks for.
func (q *Query) Matches(r *Record) bool {
	return (q.ID == "" || q.ID == r.ID || q.ID == r.TraceID) && !r.Ended().Before(q.Since)
}

// List holds slow requests of a cluster.
type List struct {
	Threshold time.Duration
	Requests  []Record
	Names     map[kv.NodeID]string
	Missing   []kv.MissingNode
}
