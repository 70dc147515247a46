package kv

import "time"

// RetentionDefault is how long a new cluster keeps old versions of keys.
//
// Deprecated: Use the History of DefaultClusterConfig.
const RetentionDefault = 10 * time.Minute

// DurationText writes a duration as Duration.String does.
//
// Deprecated: Use Duration.
func DurationText(d time.Duration) string { return Duration(d).String() }
