package api

import (
	"encoding/json"

	"github.com/quorate-db/quorate/kv"
)

// HotRates is the estimated load on a key or on a set of keys.
type HotRates struct {
	ReadsPerSecond     float64 `json:"reads_per_second"`
	WritesPerSecond    float64 `json:"writes_per_second"`
	BytesPerSecond     float64 `json:"bytes_per_second"`
	ConflictsPerSecond float64 `json:"conflicts_per_second"`
}

// HotKey is a busy key, or a busy prefix.
type HotKey struct {
	Key       string     `json:"-"`
	Truncated bool       `json:"truncated,omitempty"` // it stands for longer keys that begin with Key
	Shard     kv.ShardID `json:"shard,omitempty"`     // that owns a key; 0 for a prefix
	Share     float64    `json:"share"`               // of the total, by the measure of the list; 0 to 1
	HotRates
}

// Hot lists the busiest keys and prefixes, the busiest first.
type Hot struct {
	By       kv.HotMeasure `json:"by"`
	Window   kv.Duration   `json:"window"` // that the rates are averaged over
	Keys     []HotKey      `json:"keys"`
	Prefixes []HotKey      `json:"prefixes"`
	Total    HotRates      `json:"total"` // of all keys that were asked for and that the caller may read
	Missing  []MissingNode `json:"missing"`
}

type hotKeyFields HotKey // without its methods

type hotKeyJSON struct {
	Key    *string `json:"key,omitempty"`
	KeyB64 []byte  `json:"key_b64,omitempty"`
	*hotKeyFields
}

// MarshalJSON implements json.Marshaler.
func (k HotKey) MarshalJSON() ([]byte, error) {
	out := hotKeyJSON{hotKeyFields: (*hotKeyFields)(&k)}
	out.Key, out.KeyB64 = Encode(k.Key)
	return json.Marshal(out)
}

// UnmarshalJSON implements json.Unmarshaler.
func (k *HotKey) UnmarshalJSON(b []byte) error {
	in := hotKeyJSON{hotKeyFields: (*hotKeyFields)(k)}
	err := json.Unmarshal(b, &in)
	k.Key = Decode(in.Key, in.KeyB64)
	return err
}
