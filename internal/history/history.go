// Package history keeps a node's load, latency, refusals and disk space of the last hour in memory,
// so that the console has graphs without a monitoring system.
package history

import (
	"context"
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate-db/quorate/internal/task"
	"github.com/quorate-db/quorate/kv"
)

// A node keeps one point for each Step of the last Kept.
const (
	Step = 10 * time.Second
	Kept = time.Hour
)

// Latencies are counted in buckets. The first ends at bucketFirst, and each two double that bound. The
// last ends at about a minute.
const (
	buckets     = 40
	bucketFirst = 100 * time.Microsecond
)

// Gauges is what a node has served since it started, and its disk.
type Gauges struct {
	Reads, Writes      uint64
	DiskUsed, DiskFree int64 // bytes; 0 = not known
}

// Point describes the Step that ends at a time, at one node or at several.
type Point struct {
	TimeMs          int64 // a multiple of Step, so that the points of different nodes match
	Nodes           int
	Reads, Writes   float64        // per second
	Refused, Failed float64        // requests per second; see Recorder.Observe
	Latencies       map[int]uint32 // requests by bucket
	DiskUsed        int64          // of all nodes
	DiskFree        int64          // of the node that has least; 0 = not known
}

// Recorder keeps the points of one node. Its zero value is ready, and safe for concurrent use.
type Recorder struct {
	latencies       [buckets]atomic.Uint32
	refused, failed atomic.Uint32

	mu     sync.Mutex
	points []Point // oldest first; never changed once they are appended
}

// Observe counts a client's operation that has ended. code is that of its error, or "". An operation
// is refused if the node had no room for it, and failed if the cluster could not complete it. It has a
// latency unless it was refused, waited as its client had asked, or takes as long as its range is large.
func (r *Recorder) Observe(op kv.ClientOp, code kv.Code, took time.Duration, waited bool) {
	switch code {
	case kv.CodeOverloaded, kv.CodeStorageFull:
		r.refused.Add(1)
		return
	case kv.CodeUnavailable, kv.CodeTimeout, kv.CodeOutcomeUnknown, kv.CodeCorrupt, kv.CodeInternal:
		r.failed.Add(1)
	}
	if !waited && op != kv.ClientScan && op != kv.ClientDeleteRange {
		i, _ := slices.BinarySearch(bounds[:buckets-1], took)
		r.latencies[i].Add(1)
	}
}

// bounds has the upper bound of each bucket.
var bounds = func() (out [buckets]time.Duration) {
	for i := range out {
		out[i] = time.Duration(float64(bucketFirst) * math.Pow(2, float64(i)/2))
	}
	return out
}()

// Run adds a point at the end of each Step, until ctx ends.
func (r *Recorder) Run(ctx context.Context, read func() Gauges) {
	before, began := read(), time.Now()
	for {
		// The first step is at least half as long as the others.
		end := time.Now().Add(Step / 2).Truncate(Step).Add(Step)
		if !task.Pause(ctx, time.Until(end)) {
			return
		}
		gauges, now := read(), time.Now()
		gauges.Reads, gauges.Writes = max(gauges.Reads, before.Reads), max(gauges.Writes, before.Writes)
		r.add(r.take(before, gauges, now.Sub(began)), now.Round(Step))
		before, began = gauges, now
	}
}

// take returns the point for the time since the last one, and resets the counts.
func (r *Recorder) take(before, after Gauges, past time.Duration) Point {
	seconds := past.Seconds()
	p := Point{
		Nodes: 1, Latencies: map[int]uint32{}, DiskUsed: after.DiskUsed, DiskFree: after.DiskFree,
		Reads: float64(after.Reads-before.Reads) / seconds, Writes: float64(after.Writes-before.Writes) / seconds,
		Refused: float64(r.refused.Swap(0)) / seconds, Failed: float64(r.failed.Swap(0)) / seconds,
	}
	for i := range r.latencies {
		if n := r.latencies[i].Swap(0); n > 0 {
			p.Latencies[i] = n
		}
	}
	return p
}

// add appends a point. It drops those that are too old, and later ones if the clock was set back.
func (r *Recorder) add(p Point, at time.Time) {
	p.TimeMs = at.UnixMilli()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.points = append(slices.DeleteFunc(r.points, func(old Point) bool {
		return old.TimeMs >= p.TimeMs || old.TimeMs <= p.TimeMs-Kept.Milliseconds()
	}), p)
}

// Since returns the points at or after a time, oldest first. The caller must not change their maps.
func (r *Recorder) Since(ms int64) []Point {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(r.points), func(p Point) bool { return p.TimeMs < ms })
}

// Sum adds up the points of several nodes by their time.
type Sum map[int64]*Point

// Add adds the points of one node.
func (s Sum) Add(points []Point) {
	for _, p := range points {
		sum := s[p.TimeMs]
		if sum == nil {
			sum = &Point{TimeMs: p.TimeMs, Latencies: map[int]uint32{}}
			s[p.TimeMs] = sum
		}
		sum.Nodes += p.Nodes
		sum.Reads += p.Reads
		sum.Writes += p.Writes
		sum.Refused += p.Refused
		sum.Failed += p.Failed
		sum.DiskUsed += p.DiskUsed
		if p.DiskFree > 0 && (sum.DiskFree == 0 || p.DiskFree < sum.DiskFree) {
			sum.DiskFree = p.DiskFree
		}
		for i, n := range p.Latencies {
			sum.Latencies[i] += n
		}
	}
}

// Points returns the sums, oldest first.
func (s Sum) Points() (out []Point) {
	for _, ms := range slices.Sorted(maps.Keys(s)) {
		out = append(out, *s[ms])
	}
	return out
}

// Quantile returns the time within which a share of the requests ended, 0 if there were none. It
// interpolates within a bucket.
func (p *Point) Quantile(share float64) time.Duration {
	var rank float64
	for _, n := range p.Latencies {
		rank += share * float64(n)
	}
	var low, last time.Duration
	for i, high := range bounds {
		n := float64(p.Latencies[i])
		if n > 0 && rank <= n {
			return low + time.Duration(float64(high-low)*rank/n)
		}
		if n > 0 {
			last = high
		}
		rank, low = rank-n, high
	}
	return last
}
