package load

import (
	"slices"
	"strings"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/metapb"
)

const (
	// bucketsMax is about how many buckets the histograms of one node have together.
	bucketsMax = 96
	// bucketRecordsMin is enough records to show whether a bucket was in use all the time.
	bucketRecordsMin = 16
)

// histograms returns how the recent work of shards divides among their keys. It leaves out shards
// with too few records.
func (m *Meter) histograms(shards map[kv.ShardID]kv.Span) map[kv.ShardID][]*metapb.LoadBucket {
	records, _ := m.sample.recent()
	slices.SortFunc(records, func(a, b record) int { return strings.Compare(a.key, b.key) })
	position := func(key []byte) int {
		i, _ := slices.BinarySearchFunc(records, string(key), func(r record, key string) int { return strings.Compare(r.key, key) })
		return i
	}
	step := bucketOf(records).work / bucketsMax
	out := map[kv.ShardID][]*metapb.LoadBucket{}
	for shard, span := range shards {
		end := len(records)
		if len(span.End) > 0 {
			end = position(span.End)
		}
		if own := records[position(span.Start):end]; len(own) >= splitRecordsMin {
			out[shard] = histogram(own, step)
		}
	}
	return out
}

// bucket sums up records with neighbouring keys.
type bucket struct {
	start       string
	work        float64
	records     int
	first, last time.Duration
	oneKey      bool
}

func bucketOf(records []record) (b bucket) {
	for i := range records {
		r := &records[i]
		b.add(bucket{start: r.key, work: r.work(), records: 1, first: r.at, last: r.at, oneKey: !r.truncated})
	}
	return b
}

func (b *bucket) add(next bucket) {
	if b.records == 0 {
		*b = next
		return
	}
	b.work += next.work
	b.records += next.records
	b.first, b.last = min(b.first, next.first), max(b.last, next.last)
	b.oneKey = b.oneKey && next.start == b.start
}

// divide cuts sorted records into buckets with about step of work. A key with that much gets its own.
func divide(records []record, step float64) (out []bucket) {
	full := func(b bucket) bool { return b.work >= step && b.records >= bucketRecordsMin }
	for len(records) > 0 {
		n := 1
		for n < len(records) && records[n].key == records[0].key {
			n++
		}
		key := bucketOf(records[:n])
		if len(out) == 0 || full(key) || full(out[len(out)-1]) {
			out = append(out, bucket{})
		}
		out[len(out)-1].add(key)
		records = records[n:]
	}
	return out
}

// histogram returns the buckets of one shard. Load that passes through a range, as that of ascending keys
// does, would soon be on one side of any split there. So such a range becomes one bucket.
func histogram(records []record, step float64) (out []*metapb.LoadBucket) {
	all := bucketOf(records)
	window := all.last - all.first
	brief := func(b bucket) bool { return b.last-b.first < window/2 }
	joins := func(b, next bucket) bool {
		anotherSequence := brief(next) && b.first-next.last > window/2
		hotKey := next.oneKey && !brief(next)
		return brief(b) && !anotherSequence && !hotKey
	}
	for buckets := divide(records, step); len(buckets) > 0; {
		sum, n := buckets[0], 1
		for ; n < len(buckets) && joins(buckets[n-1], buckets[n]); n++ {
			sum.add(buckets[n])
		}
		later := func(b bucket) bool { return b.first-buckets[0].last > window/2 }
		out = append(out, &metapb.LoadBucket{
			Start: []byte(sum.start), Share: float32(sum.work / all.work),
			OneKey: sum.oneKey, Ascending: slices.ContainsFunc(buckets[:n], later),
		})
		buckets = buckets[n:]
	}
	return out
}
