package api

import "github.com/quorate-db/quorate/kv"

// Load is keys for a keyspace that is loading, as they were in the keyspace that they come from.
type Load struct {
	Keys []LoadedKey `json:"keys"`
	// Revision is that of the source, if known. The keyspace opens above it.
	Revision int64 `json:"revision,omitempty"`
}

// LoadedKey is one key of a Load.
type LoadedKey struct {
	Key            []byte      `json:"key_b64"` // with the keyspace's prefix
	Value          []byte      `json:"value_b64,omitempty"`
	ContentType    string      `json:"content_type,omitempty"`
	TTL            kv.Duration `json:"ttl,omitzero"`
	Revision       int64       `json:"revision"`
	CreateRevision int64       `json:"create_revision"`
	Writes         int64       `json:"writes"`
	Lease          int64       `json:"lease,string,omitempty"` // created if it is missing
	LeaseTTL       kv.Duration `json:"lease_ttl,omitzero"`
}
