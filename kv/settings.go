package kv

import (
	"errors"
	"fmt"
	"math"
	"time"
)

// ClusterConfig holds the settings that apply to the whole cluster and may be changed while it
// runs. Encoded as JSON, it is the document of /v1/config. Settings describes each of them.
type ClusterConfig struct {
	Revision          uint64   `json:"revision"` // grows with each change; the document's ETag
	ReplicationFactor int      `json:"replication_factor"`
	DeadGrace         Duration `json:"dead_grace"`
	History           Duration `json:"history"`
	BackupEvery       Duration `json:"backup_every"`
	SplitBytes        int64    `json:"split_bytes"`
	GrowBytes         int64    `json:"grow_bytes"`
	SplitLoad         float64  `json:"split_load"`
	MergeBytes        int64    `json:"merge_bytes"`
	AutoBalance       bool     `json:"auto_balance"`
	LeaderZone        string   `json:"leader_zone"`
	SnapshotRate      int64    `json:"snapshot_rate"`
	MovesPerNode      int      `json:"moves_per_node"`
	MovesPerCluster   int      `json:"moves_per_cluster"`
	AutoFinalize      bool     `json:"auto_finalize"`
	SlowThreshold     Duration `json:"slow_threshold"`
}

// ConfigChange holds the settings to change. Those that are nil stay as they are.
type ConfigChange struct {
	ReplicationFactor *int      `json:"replication_factor,omitempty"`
	DeadGrace         *Duration `json:"dead_grace,omitempty"`
	History           *Duration `json:"history,omitempty"`
	BackupEvery       *Duration `json:"backup_every,omitempty"`
	SplitBytes        *int64    `json:"split_bytes,omitempty"`
	GrowBytes         *int64    `json:"grow_bytes,omitempty"`
	SplitLoad         *float64  `json:"split_load,omitempty"`
	MergeBytes        *int64    `json:"merge_bytes,omitempty"`
	AutoBalance       *bool     `json:"auto_balance,omitempty"`
	LeaderZone        *string   `json:"leader_zone,omitempty"`
	SnapshotRate      *int64    `json:"snapshot_rate,omitempty"`
	MovesPerNode      *int      `json:"moves_per_node,omitempty"`
	MovesPerCluster   *int      `json:"moves_per_cluster,omitempty"`
	AutoFinalize      *bool     `json:"auto_finalize,omitempty"`
	SlowThreshold     *Duration `json:"slow_threshold,omitempty"`
}

// splitBytesDefault is also the least grow_bytes.
const (
	splitBytesDefault = 256 << 20
	growBytesMax      = 128 << 30
)

// DefaultClusterConfig returns the settings of a new cluster.
//
// SplitLoad is about a quarter of what one shard serves on a small machine. It is only half of
// the condition: the shard must also take more than an even share of the cluster's load, or a
// split would not help.
func DefaultClusterConfig() ClusterConfig {
	return ClusterConfig{
		Revision:          1,
		ReplicationFactor: 3,
		DeadGrace:         Duration(5 * time.Minute),
		History:           Duration(10 * time.Minute),
		SplitBytes:        splitBytesDefault,
		GrowBytes:         16 << 30,
		SplitLoad:         5000,
		MergeBytes:        16 << 20,
		AutoBalance:       true,
		SnapshotRate:      64 << 20,
		MovesPerNode:      2,
		MovesPerCluster:   8,
		SlowThreshold:     Duration(100 * time.Millisecond),
	}
}

// Setting describes one setting to the API, the command line and the documentation.
type Setting struct {
	Name string // in JSON, on the command line and in events
	Help string
	// Field returns a pointer to the setting in a ClusterConfig: *int, *int64 for a number of
	// bytes, *float64, *bool, *string or *Duration.
	Field func(*ClusterConfig) any
	// Optional is set for every setting that the first release did not have. A program that
	// replaces all settings may not know it, and it then keeps its value.
	Optional bool

	valid func(*ClusterConfig) bool // nil = every value is
	want  string                    // the valid values, for errors
}

// MergeShare keeps shards from merging and splitting in turns: merge_bytes is at most this
// fraction of split_bytes.
const MergeShare = 4

// Settings lists all settings, in the order in which they are shown.
var Settings = []Setting{
	{
		Name: "replication_factor", Help: "copies of each shard, 1 to 7",
		Field: func(c *ClusterConfig) any { return &c.ReplicationFactor },
		valid: func(c *ClusterConfig) bool {
			return 1 <= c.ReplicationFactor && c.ReplicationFactor <= ReplicationFactorMax
		},
		want: fmt.Sprintf("1 to %d", ReplicationFactorMax),
	}, {
		Name: "dead_grace", Help: "replace a node that has not responded for this long",
		Field: func(c *ClusterConfig) any { return &c.DeadGrace },
		valid: func(c *ClusterConfig) bool {
			d := time.Duration(c.DeadGrace)
			return DeadGraceMin <= d && d <= DeadGraceMax
		},
		want: fmt.Sprintf("%s to %s", Duration(DeadGraceMin), Duration(DeadGraceMax)),
	}, {
		Name: "history", Help: "keep old versions of keys for this long; a backup must end within it", Optional: true,
		Field: func(c *ClusterConfig) any { return &c.History },
		valid: func(c *ClusterConfig) bool {
			d := time.Duration(c.History)
			return HistoryMin <= d && d <= HistoryMax
		},
		want: fmt.Sprintf("%s to %s", Duration(HistoryMin), Duration(HistoryMax)),
	}, {
		Name: "backup_every", Help: "report a problem if the last backup is older than this; 0s = never", Optional: true,
		Field: func(c *ClusterConfig) any { return &c.BackupEvery },
		valid: func(c *ClusterConfig) bool {
			d := time.Duration(c.BackupEvery)
			return d == 0 || BackupEveryMin <= d && d <= BackupEveryMax
		},
		want: fmt.Sprintf("0s (never), or %s to %s", Duration(BackupEveryMin), Duration(BackupEveryMax)),
	}, {
		Name: "split_bytes", Help: "a shard larger than this splits; 0 = never by size",
		Field: func(c *ClusterConfig) any { return &c.SplitBytes },
		valid: func(c *ClusterConfig) bool { return c.SplitBytes == 0 || c.SplitBytes >= SplitBytesMin },
		want:  fmt.Sprintf("0 (never) or at least %d", SplitBytesMin),
	}, {
		Name: "grow_bytes", Help: "with the default split_bytes, shards grow with a node's data up to this size; 0 = never", Optional: true,
		Field: func(c *ClusterConfig) any { return &c.GrowBytes },
		valid: func(c *ClusterConfig) bool {
			return c.GrowBytes == 0 || splitBytesDefault <= c.GrowBytes && c.GrowBytes <= growBytesMax
		},
		want: "0 (never), or 256MiB to 128GiB",
	}, {
		Name: "split_load", Help: "a shard whose leader serves more operations per second may split; 0 = never by load",
		Field: func(c *ClusterConfig) any { return &c.SplitLoad },
		valid: func(c *ClusterConfig) bool { return 0 <= c.SplitLoad && c.SplitLoad <= math.MaxFloat64 }, // not NaN either
		want:  "operations per second, or 0 (never)",
	}, {
		Name: "merge_bytes", Help: "neighbouring shards merge if they are smaller than this together; 0 = never",
		Field: func(c *ClusterConfig) any { return &c.MergeBytes },
		valid: func(c *ClusterConfig) bool {
			return c.MergeBytes >= 0 && (c.SplitBytes <= 0 || c.MergeBytes <= c.SplitBytes/MergeShare)
		},
		want: "0 (never) or at most a quarter of split_bytes, or shards would merge and split in turns",
	}, {
		Name: "auto_balance", Help: "replicas and leaders move to even out load",
		Field: func(c *ClusterConfig) any { return &c.AutoBalance },
	}, {
		Name: "leader_zone", Help: "preferred zone for leaders; empty = any",
		Field: func(c *ClusterConfig) any { return &c.LeaderZone },
		valid: func(c *ClusterConfig) bool { return len(c.LeaderZone) <= ZoneBytesMax },
		want:  fmt.Sprintf("at most %d bytes", ZoneBytesMax),
	}, {
		Name: "snapshot_rate", Help: "limit for the snapshots that a node sends, in bytes per second; 0 = unlimited",
		Field: func(c *ClusterConfig) any { return &c.SnapshotRate },
		valid: func(c *ClusterConfig) bool { return c.SnapshotRate == 0 || c.SnapshotRate >= SnapshotRateMin },
		want:  fmt.Sprintf("0 (unlimited) or at least %d bytes per second", SnapshotRateMin),
	}, {
		Name: "moves_per_node", Help: "maximum number of concurrent moves to or from a node",
		Field: func(c *ClusterConfig) any { return &c.MovesPerNode },
		valid: func(c *ClusterConfig) bool { return 1 <= c.MovesPerNode && c.MovesPerNode <= MovesPerNodeMax },
		want:  fmt.Sprintf("1 to %d", MovesPerNodeMax),
	}, {
		Name: "moves_per_cluster", Help: "maximum number of concurrent moves in the cluster",
		Field: func(c *ClusterConfig) any { return &c.MovesPerCluster },
		valid: func(c *ClusterConfig) bool { return 1 <= c.MovesPerCluster && c.MovesPerCluster <= MovesPerClusterMax },
		want:  fmt.Sprintf("1 to %d", MovesPerClusterMax),
	}, {
		Name: "auto_finalize", Help: "finalize an upgrade once all nodes run the new release; false = hold the level", Optional: true,
		Field: func(c *ClusterConfig) any { return &c.AutoFinalize },
	}, {
		Name: "slow_threshold", Help: "a request that takes this long is logged and listed by 'quorate slow'; 0s = none", Optional: true,
		Field: func(c *ClusterConfig) any { return &c.SlowThreshold },
		valid: func(c *ClusterConfig) bool { return 0 <= c.SlowThreshold && c.SlowThreshold <= Duration(time.Hour) },
		want:  "0s (none) to 1h",
	},
}

// Text returns the value of the setting in c, as JSON has it but without quotes.
func (s *Setting) Text(c *ClusterConfig) string {
	switch v := s.Field(c).(type) {
	case *int:
		return fmt.Sprint(*v)
	case *int64:
		return fmt.Sprint(*v)
	case *float64:
		return fmt.Sprint(*v)
	case *bool:
		return fmt.Sprint(*v)
	case *Duration:
		return v.String()
	default:
		return *v.(*string)
	}
}

// Validate reports all invalid settings at once.
func (c *ClusterConfig) Validate() error {
	var errs []error
	for i := range Settings {
		if s := &Settings[i]; s.valid != nil && !s.valid(c) {
			text := s.Text(c)
			errs = append(errs, fmt.Errorf("%s %s: want %s", s.Name, text[:min(len(text), ZoneBytesMax)], s.want))
		}
	}
	return errors.Join(errs...)
}
