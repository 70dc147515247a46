package api

import "github.com/quorate-db/quorate/kv"

// History is the cluster's load in the last hour.
type History struct {
	Step    kv.Duration    `json:"step"`
	Points  []HistoryPoint `json:"points"` // oldest first
	Missing []MissingNode  `json:"missing"`
}

// HistoryPoint describes the step that ends at Time.
type HistoryPoint struct {
	Time             Time    `json:"time"`
	Nodes            int     `json:"nodes"` // that are part of it
	ReadsPerSecond   float64 `json:"reads_per_second"`
	WritesPerSecond  float64 `json:"writes_per_second"`
	RefusedPerSecond float64 `json:"refused_per_second"` // for overload or a full disk
	FailedPerSecond  float64 `json:"failed_per_second"`  // for a timeout, a missing leader or damage
	P50Ms            float64 `json:"p50_ms,omitempty"`   // 0 = there was no request
	P99Ms            float64 `json:"p99_ms,omitempty"`
	DiskBytes        int64   `json:"disk_bytes"` // of all nodes
	DiskFree         int64   `json:"disk_free"`  // of the node that has least; 0 = not reported
}
