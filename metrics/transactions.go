package metrics

import (
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// txnShardsMax is the greatest number of shards that transactions are counted by. It stands for
// more shards, too.
const txnShardsMax = 5

// txnStats counts the transactions over several shards that this node coordinates.
type txnStats struct {
	ended                 *table[txnKey, prometheus.Counter]
	seconds               prometheus.Observer
	conflicts, recoveries prometheus.Counter
}

type txnKey struct {
	outcome string
	shards  int
}

func newTxnStats(r maker) *txnStats {
	ended := r.counter("quorate_transactions_total", "Transactions over several shards that this node coordinated, by outcome and number of shards; 5 means five or more.", "outcome", "shards")
	return &txnStats{
		ended: newTable(namesMax,
			func(k txnKey) prometheus.Counter { return ended.WithLabelValues(k.outcome, strconv.Itoa(k.shards)) },
			func() prometheus.Counter { return ended.WithLabelValues(labelOther, labelOther) }, nil),
		seconds:    r.histogram("quorate_transaction_seconds", "Time until a transaction over several shards returned.", requestBuckets()).WithLabelValues(),
		conflicts:  r.counter("quorate_transaction_conflicts_total", "Times that a transaction over several shards began again, mostly because another one had locked a key.").WithLabelValues(),
		recoveries: r.counter("quorate_transaction_recoveries_total", "Transactions over several shards that this node ended in place of their coordinator.").WithLabelValues(),
	}
}

// Transaction counts a transaction over several shards that was answered.
func (m *Metrics) Transaction(outcome string, shards int, took time.Duration) {
	m.txns.ended.get(txnKey{outcome, min(shards, txnShardsMax)}).Inc()
	m.txns.seconds.Observe(took.Seconds())
}

// TransactionConflict counts a transaction over several shards that begins again.
func (m *Metrics) TransactionConflict() { m.txns.conflicts.Inc() }

// TransactionRecovered counts a transaction that this node ended in place of its coordinator.
func (m *Metrics) TransactionRecovered() { m.txns.recoveries.Inc() }

func txnReadings() []reading[Snapshot] {
	return []reading[Snapshot]{
		gaugeOf("quorate_transaction_locks", "Keys that transactions over several shards have locked in the shards that this node leads.",
			func(s *Snapshot) float64 { return float64(s.Locks.Count) }),
		gaugeOf("quorate_transaction_oldest_lock_seconds", "Age of the oldest transaction lock, 0 without one.",
			func(s *Snapshot) float64 { return s.Locks.Oldest.Seconds() }),
	}
}
