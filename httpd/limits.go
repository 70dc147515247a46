package httpd

import (
	"maps"
	"time"

	"github.com/quorate-db/quorate/kv"
)

// fixedLimits are the same on every node.
var fixedLimits = map[string]int64{
	"key_bytes_min":              kv.KeyBytesMin,
	"key_bytes_max":              kv.KeyBytesMax,
	"value_bytes_max":            kv.ValueBytesMax,
	"content_type_bytes_max":     kv.ContentTypeBytesMax,
	"raw_body_bytes_max":         kv.RawBodyBytesMax,
	"json_body_bytes_max":        kv.JSONBodyBytesMax,
	"header_bytes_max":           kv.HeaderBytesMax,
	"command_bytes_max":          kv.CommandBytesMax,
	"ops_max":                    kv.OpsMax,
	"terraform_state_bytes_max":  kv.TerraformStateBytesMax,
	"scan_items_default":         kv.ScanItemsDefault,
	"scan_items_max":             kv.ScanItemsMax,
	"scan_bytes_max":             kv.ScanBytesMax,
	"query_ranges_max":           kv.QueryRangesMax,
	"query_bytes_max":            kv.QueryBytesMax,
	"condition_tags_max":         tagsMax,
	"idempotency_key_bytes_max":  kv.IdempotencyKeyBytesMax,
	"request_id_window_ms":       kv.RequestIDWindow.Milliseconds(),
	"request_timeout_default_ms": kv.RequestTimeoutDefault.Milliseconds(),
	"request_timeout_max_ms":     kv.RequestTimeoutMax.Milliseconds(),
	"ttl_max_ms":                 kv.TTLMax.Milliseconds(),
	"replication_factor_max":     kv.ReplicationFactorMax,
	"dead_grace_min_ms":          kv.DeadGraceMin.Milliseconds(),
	"dead_grace_max_ms":          kv.DeadGraceMax.Milliseconds(),
	"retention_default_ms":       time.Duration(kv.DefaultClusterConfig().History).Milliseconds(), // deprecated
	"history_min_ms":             kv.HistoryMin.Milliseconds(),
	"history_max_ms":             kv.HistoryMax.Milliseconds(),
	"backup_every_min_ms":        kv.BackupEveryMin.Milliseconds(),
	"backup_every_max_ms":        kv.BackupEveryMax.Milliseconds(),
	"split_bytes_min":            kv.SplitBytesMin,
	"snapshot_rate_min":          kv.SnapshotRateMin,
	"moves_per_node_max":         kv.MovesPerNodeMax,
	"moves_per_cluster_max":      kv.MovesPerClusterMax,
	"zone_bytes_max":             kv.ZoneBytesMax,
	"events_default":             kv.EventsDefault,
	"events_max":                 kv.EventsMax,
	"audit_default":              kv.AuditDefault,
	"audit_max":                  kv.AuditMax,
	"slow_default":               kv.SlowDefault,
	"slow_max":                   kv.SlowMax,
	"keyspaces_max":              kv.KeyspacesMax,
	"keyspace_name_bytes_max":    kv.KeyspaceNameBytesMax,
	"quota_bytes_default":        kv.QuotaBytesDefault,
	"quota_bytes_max":            kv.LargeQuotaBytesMax,
	"leases_max":                 kv.LeasesMax,
	"lease_ttl_min_ms":           kv.LeaseTTLMin.Milliseconds(),
	"lease_ttl_max_ms":           kv.LeaseTTLMax.Milliseconds(),
	"lease_spared_max_ms":        kv.LeaseSparedMax.Milliseconds(),
	"revision_keys_max":          kv.RevisionKeysMax,
	"revision_bytes_max":         kv.RevisionBytesMax,
	"compared_keys_max":          kv.ComparedKeysMax,
	"nesting_max":                kv.NestingMax,
	"tokens_max":                 kv.TokensMax,
	"grants_max":                 kv.GrantsMax,
	"token_name_bytes_max":       kv.TokenNameBytesMax,
	"token_prefix_bytes_max":     kv.TokenPrefixBytesMax,
	"token_rate_max":             kv.TokenRateMax,
	"access_stale_after_ms":      kv.AccessStaleAfter.Milliseconds(),
}

// getLimits serves every limit that a client can run into.
func getLimits(x controlExchange) error {
	if err := x.plain(); err != nil {
		return err
	}
	l := x.s.gateway.Limits()
	limits := map[string]int64{
		"requests_in_flight_max":      int64(l.DataInFlight),
		"control_in_flight_max":       int64(l.ControlInFlight),
		"streams_in_flight_max":       int64(l.StreamsInFlight),
		"watches_in_flight_max":       int64(l.WatchesInFlight),
		"body_bytes_in_flight_max":    l.BodyBytesInFlight,
		"answer_bytes_in_flight_max":  l.AnswerBytesInFlight,
		"probes_in_flight_max":        int64(l.ProbesInFlight),
		"connections_max":             int64(l.Connections),
		"connections_reserve":         int64(l.ConnectionsReserve),
		"connections_per_client_max":  int64(l.ConnectionsPerClient),
		"requests_per_client_max":     int64(l.DataPerClient),
		"streams_per_client_max":      int64(l.StreamsPerClient),
		"watches_per_client_max":      int64(l.WatchesPerClient),
		"body_bytes_per_client_max":   l.BodyBytesPerClient,
		"answer_bytes_per_client_max": l.AnswerBytesPerClient,
		"large_bytes_per_client_rate": l.LargeBytesPerClient,
	}
	maps.Copy(limits, fixedLimits)
	return x.reply(limits)
}
