package api

import (
	"time"

	"github.com/quorate-db/quorate/kv"
)

// Keyspace is a named prefix that is one shard and counts revisions.
type Keyspace struct {
	Name       string      `json:"name"`
	Prefix     *string     `json:"prefix,omitempty"`
	PrefixB64  []byte      `json:"prefix_b64,omitempty"`
	Stage      string      `json:"stage"` // creating, loading, open or dropping
	Shard      uint64      `json:"shard,omitempty"`
	QuotaBytes int64       `json:"quota_bytes"`
	DefaultTTL kv.Duration `json:"default_ttl,omitzero"`
	History    kv.Duration `json:"history,omitzero"`    // the cluster's setting applies if it is longer
	Operation  uint64      `json:"operation,omitempty"` // that is changing it
	// Usage is only in the response for one keyspace, and only if its shard has answered.
	Usage *KeyspaceUsage `json:"usage,omitempty"`
}

// KeyspaceUsage is what a keyspace holds.
type KeyspaceUsage struct {
	Revision          int64 `json:"revision"`
	CompactedRevision int64 `json:"compacted_revision"`
	Bytes             int64 `json:"bytes"` // of live keys and values; the quota limits it
	Leases            int64 `json:"leases"`
}

// Keyspaces is a list of keyspaces.
type Keyspaces struct {
	Keyspaces []Keyspace `json:"keyspaces"`
}

// KeyspaceOrder creates or changes a keyspace. What it leaves out stays as it is, or has its default.
type KeyspaceOrder struct {
	Prefix     *string      `json:"prefix,omitempty"` // default: the name and a slash
	PrefixB64  []byte       `json:"prefix_b64,omitempty"`
	QuotaBytes *int64       `json:"quota_bytes,omitempty"`
	DefaultTTL *kv.Duration `json:"default_ttl,omitempty"`
	History    *kv.Duration `json:"history,omitempty"`
	Stage      string       `json:"stage,omitempty"` // open or loading
}

// KeyspaceOf returns the document for a keyspace, without its usage.
func KeyspaceOf(k *kv.KeyspaceInfo) Keyspace {
	w := k.Wanted
	out := Keyspace{
		Name: w.Name, Stage: kv.StageName(k.Stage), Shard: uint64(k.Shard), QuotaBytes: w.QuotaBytes, Operation: k.Operation,
		DefaultTTL: kv.Duration(time.Duration(w.DefaultTtlMs) * time.Millisecond), History: kv.Duration(time.Duration(w.HistoryMs) * time.Millisecond),
	}
	if kv.StageName(w.Stage) == "dropping" {
		out.Stage = "dropping"
	}
	out.Prefix, out.PrefixB64 = Encode(k.Prefix)
	return out
}
