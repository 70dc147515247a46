package metrics

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/quorate-db/quorate/kv"
)

const (
	// namedMax is the number of data shards that keep their own series in a summary. They are those with
	// the lowest ids in the cluster, so all nodes name the same, and their series can be compared.
	namedMax = 32
	// flaggedMax bounds the further shards that a summary names because they have failed, or are frozen.
	flaggedMax = 8
)

// summary is the metrics of shards for a scrape whose series do not grow with the shards (M6). All but the
// named ones share the label "other".
type summary struct {
	counters *shards
	other    func() *shard
	named    atomic.Uint64 // the highest id that is named

	mu     sync.Mutex
	served map[kv.ServerID]served // of the other replicas, at the last scrape
	total  served                 // of all that have ever been among them, so that it never falls
}

type served struct{ reads, writes float64 }

func newSummary(r maker) *summary {
	s := &summary{counters: newShards(r)}
	s.other = sync.OnceValue(func() *shard { return s.counters.resolve(labelOther) })
	s.named.Store(uint64(kv.FirstDataShard) + namedMax - 1)
	return s
}

func (s *summary) names(id kv.ShardID) bool { return uint64(id) <= s.named.Load() }

// shard returns the counters that a shard's events go to.
func (s *summary) shard(id kv.ShardID) *shard {
	if s.names(id) {
		return s.counters.table.get(id)
	}
	return s.other()
}

// follow chooses the named shards from those of the cluster. A shard that is newer than the node's
// shard map is named if there is room.
func (s *summary) follow(cluster []kv.ShardID) {
	if len(cluster) == 0 {
		return
	}
	ids := slices.Sorted(slices.Values(cluster))
	n := min(len(ids), namedMax)
	s.named.Store(uint64(ids[n-1]) + uint64(namedMax-n))
}

// A fold writes one reading for the replicas that are not named. emit takes a value and a label.
type fold func(rest []*Replica, value func(*Replica) float64, emit func(float64, string))

func foldSum(rest []*Replica, value func(*Replica) float64, emit func(float64, string)) {
	sum := 0.0
	for _, r := range rest {
		sum += value(r)
	}
	emit(sum, labelOther)
}

func foldMax(rest []*Replica, value func(*Replica) float64, emit func(float64, string)) {
	most := 0.0
	for _, r := range rest {
		most = max(most, value(r))
	}
	emit(most, labelOther)
}

// foldLed adds up the leaders, so that the sum over all nodes counts each shard once.
func foldLed(rest []*Replica, value func(*Replica) float64, emit func(float64, string)) {
	foldSum(rest, func(r *Replica) float64 { return value(r) * asNumber(r.Status.LeaderReady) }, emit)
}

// foldLargest names the replica with the largest value, and adds up the others.
func foldLargest(rest []*Replica, value func(*Replica) float64, emit func(float64, string)) {
	largest := rest[0]
	for _, r := range rest {
		if value(r) > value(largest) {
			largest = r
		}
	}
	emit(value(largest), decimal(largest.Status.ID.Shard))
	foldSum(rest, func(r *Replica) float64 { return value(r) * asNumber(r != largest) }, emit)
}

// foldFlag names the first replicas that have a flag set. "other" is 1 if there are more.
func foldFlag(rest []*Replica, value func(*Replica) float64, emit func(float64, string)) {
	set := 0
	for _, r := range rest {
		if value(r) == 0 {
			continue
		}
		if set++; set <= flaggedMax {
			emit(1, decimal(r.Status.ID.Shard))
		}
	}
	emit(asNumber(set > flaggedMax), labelOther)
}

// folds has the gauges that mean something for many replicas together. A summary has terms, indexes and
// members only of the named shards.
var folds = map[string]fold{
	"quorate_shard_leader":      foldSum,
	"quorate_shard_disk_bytes":  foldSum,
	"quorate_shard_request_ids": foldSum,
	"quorate_shard_lag_entries": foldMax,
	"quorate_shard_keys":        foldLed,
	"quorate_shard_bytes":       foldLargest,
	"quorate_shard_failed":      foldFlag,
	"quorate_shard_frozen":      foldFlag,

	"quorate_shard_follower_lag_seconds": foldMax,
}

// collect writes the readings of a node's replicas.
func (s *summary) collect(out chan<- prometheus.Metric, readings []reading[Replica], snap *Snapshot) {
	s.follow(snap.Shards)
	var rest []*Replica
	for i := range snap.Replicas {
		r := &snap.Replicas[i]
		if id := r.Status.ID.Shard; s.names(id) {
			s.counters.table.get(id) // its counters begin at zero
			collect(out, readings, r, decimal(id))
		} else {
			rest = append(rest, r)
		}
	}
	total := s.addServed(rest)
	if len(rest) == 0 {
		return
	}
	for _, r := range readings {
		emit := func(v float64, label string) { out <- prometheus.MustNewConstMetric(r.desc, r.kind, v, label) }
		switch f := folds[r.name]; {
		case f != nil:
			f(rest, r.value, emit)
		case r.name == "quorate_shard_served_reads_total":
			emit(total.reads, labelOther)
		case r.name == "quorate_shard_served_writes_total":
			emit(total.writes, labelOther)
		}
	}
}

// addServed adds what the replicas have served since the last scrape to the total, and returns that.
func (s *summary) addServed(rest []*Replica) served {
	s.mu.Lock()
	defer s.mu.Unlock()
	next := make(map[kv.ServerID]served, len(rest))
	for _, r := range rest {
		before := s.served[r.Status.ID]
		// A concurrent scrape may have had newer figures.
		now := served{max(float64(r.Reads), before.reads), max(float64(r.Writes), before.writes)}
		s.total = served{s.total.reads + now.reads - before.reads, s.total.writes + now.writes - before.writes}
		next[r.Status.ID] = now
	}
	s.served = next
	return s.total
}
