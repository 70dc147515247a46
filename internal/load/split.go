package load

import (
	"math"
	"slices"
	"strings"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// A shard is split by load only if at least splitRecordsMin of its keys are in the sample, and only
// at a key that leaves at least splitShareMin of the load on either side.
const (
	splitRecordsMin = 32
	splitShareMin   = 1.0 / 8
)

// SplitKey returns the key that divides the recent load of a shard most evenly. It refuses with
// kv.CodeConflict if too few keys were sampled, or if no key moves enough load, as when one key
// has all of it.
func (m *Meter) SplitKey(d *kvpb.ShardDescriptor) ([]byte, error) {
	records, _ := m.sample.recent()
	records = slices.DeleteFunc(records, func(r record) bool { return !kv.ShardSpan(d).Contains([]byte(r.key)) })
	refuse := func(why string) error {
		return &kv.Error{Code: kv.CodeConflict, Outcome: kv.OutcomeNotApplied, Shard: kv.ShardID(d.Shard), Detail: "no key to split at by load: " + why}
	}
	if len(records) < splitRecordsMin {
		return nil, refuse("too little was asked of the shard lately")
	}
	slices.SortFunc(records, func(a, b record) int { return strings.Compare(a.key, b.key) })
	var all, before, smaller float64 // smaller is the load of the smaller side at best
	for i := range records {
		all += float64(records[i].weight)
	}
	best := ""
	for i := 1; i < len(records); i++ {
		before += float64(records[i-1].weight)
		if side := math.Min(before, all-before); records[i-1].key != records[i].key && side > smaller {
			best, smaller = records[i].key, side
		}
	}
	if smaller < all*splitShareMin {
		return nil, refuse("nearly all of it is on one key")
	}
	return []byte(best), nil
}
