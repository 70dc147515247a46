package metrics

// Keyspace is what a keyspace holds.
type Keyspace struct {
	Name                            string
	Revision, Keys, Leases          int64
	Bytes, HistoryBytes, QuotaBytes int64
}

// keyspaceReadings are served by the node that leads a keyspace.
func keyspaceReadings() []reading[Keyspace] {
	gauge := func(name, help string, value func(*Keyspace) int64) reading[Keyspace] {
		return gaugeOf(name, help, func(k *Keyspace) float64 { return float64(value(k)) }, "keyspace")
	}
	return []reading[Keyspace]{
		gauge("quorate_keyspace_revision", "Revision of a keyspace that this node leads.", func(k *Keyspace) int64 { return k.Revision }),
		gauge("quorate_keyspace_keys", "Keys of a keyspace that this node leads.", func(k *Keyspace) int64 { return k.Keys }),
		gauge("quorate_keyspace_leases", "Leases of a keyspace that this node leads.", func(k *Keyspace) int64 { return k.Leases }),
		gauge("quorate_keyspace_bytes", "Bytes of the live keys and values of a keyspace that this node leads.", func(k *Keyspace) int64 { return k.Bytes }),
		gauge("quorate_keyspace_history_bytes", "Bytes of the old values of a keyspace that this node leads.", func(k *Keyspace) int64 { return k.HistoryBytes }),
		gauge("quorate_keyspace_quota_bytes", "The limit of quorate_keyspace_bytes.", func(k *Keyspace) int64 { return k.QuotaBytes }),
	}
}
