package load

import (
	"cmp"
	"math"
	"sync"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/placement/metapb"
)

const (
	// smoothing is the time constant of the averages in reports.
	smoothing = 5 * time.Second
	// A node reports histograms from this share of its capacity on, before the planner needs them.
	histogramsFrom = 0.5
	// A replica counts as needed for neededFor after it has taken neededShare of its node's capacity. That
	// lasts until the next day's peak.
	neededShare = 0.05
	neededFor   = 25 * time.Hour
	// overheadMax bounds the CPU time that is attributed to replicas, as a multiple of their work. The
	// rest has other causes, such as a check of the disk.
	overheadMax = 20
	// Background work leaves requests overheadKept times the work of the replicas, but always gets
	// spareShareMin of the capacity.
	overheadKept  = 8
	spareShareMin = 0.25
)

// Machine is what a Gauge reads of the node.
type Machine struct {
	Now      func() time.Time
	CPUTime  func() time.Duration // of the process so far
	Capacity func() float64       // in cores
	// Saturated reports whether requests queue for this node's own processors, disks or links.
	Saturated func() bool
}

// Gauge measures for the planner how busy a node is, and which replicas and keys cause that. It is safe
// for concurrent use.
type Gauge struct {
	meter   *Meter
	machine Machine

	mu       sync.Mutex
	at       time.Time // of the last report
	capacity float64   // 0 before the first Refresh
	used     average
	work     float64 // of all replicas
	replicas map[kv.ShardID]*replicaGauge
}

type replicaGauge struct {
	work        average
	generation  uint64
	leads       *kvpb.ShardDescriptor // nil on a follower
	operations  float64
	histogram   []*metapb.LoadBucket
	neededUntil time.Time
}

// average is the smoothed rate of a growing duration, in cores.
type average struct {
	total       time.Duration
	sum, weight float64
}

func (a *average) add(total, passed time.Duration) {
	if passed <= 0 {
		return
	}
	fresh := 1 - math.Exp(-passed.Seconds()/smoothing.Seconds())
	a.sum += fresh * (max(total-a.total, 0).Seconds()/passed.Seconds() - a.sum)
	a.weight += fresh * (1 - a.weight)
	a.total = total
}

func (a *average) cores() float64 { return a.sum / cmp.Or(a.weight, 1) }

// NewGauge returns a Gauge that reports nothing until the first Refresh.
func NewGauge(meter *Meter, machine Machine) *Gauge {
	return &Gauge{meter: meter, machine: machine, at: machine.Now(), used: average{total: machine.CPUTime()}}
}

// Refresh takes the measurements that cost too much for every report: the capacity, and the histograms
// of the shards that the node leads. A node with room makes them only for shards above splitLoad.
func (g *Gauge) Refresh(splitLoad float64) {
	capacity, saturated := g.machine.Capacity(), g.machine.Saturated()
	spans := map[kv.ShardID]kv.Span{}
	g.mu.Lock()
	g.capacity = capacity
	busy := saturated || g.used.cores() >= histogramsFrom*capacity
	replicas := g.replicas
	for shard, r := range replicas {
		if r.leads != nil && (busy || r.operations > splitLoad) {
			spans[shard] = kv.ShardSpan(r.leads)
		}
	}
	g.mu.Unlock()
	var histograms map[kv.ShardID][]*metapb.LoadBucket
	if len(spans) > 0 {
		histograms = g.meter.histograms(spans)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	for shard, r := range replicas { // a replica that has changed meanwhile has a new record
		r.histogram = histograms[shard]
	}
}

// Annotate adds the measurements to a report of the node.
func (g *Gauge) Annotate(report *metapb.NodeReport) {
	saturated := g.machine.Saturated()
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.capacity == 0 {
		return
	}
	now := g.machine.Now()
	passed := now.Sub(g.at)
	g.used.add(g.machine.CPUTime(), passed)
	report.Cpu = &metapb.CPUReport{Capacity: g.capacity, Used: g.used.cores(), Saturated: saturated}
	replicas := make(map[kv.ShardID]*replicaGauge, len(report.Replicas))
	work := 0.0
	for _, out := range report.Replicas {
		r := g.measureLocked(out, passed)
		replicas[kv.ShardID(out.Shard)] = r
		out.Work, out.Histogram = float32(r.work.cores()), r.histogram
		work += r.work.cores()
	}
	g.at, g.replicas, g.work = now, replicas, work
	used := g.used.cores()
	if saturated {
		used = g.capacity
	}
	for _, out := range report.Replicas {
		r := replicas[kv.ShardID(out.Shard)]
		if work > 0 && r.work.cores()*min(used/work, overheadMax) >= neededShare*g.capacity {
			r.neededUntil = now.Add(neededFor)
		}
		out.Needed = now.Before(r.neededUntil)
	}
}

// Spare returns the cores that background work may use as of the last report, 0 if that is not known.
func (g *Gauge) Spare() float64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	return max(g.capacity-overheadKept*g.work, spareShareMin*g.capacity)
}

// measureLocked updates the record of a replica. It starts a new one after a change of range or role.
func (g *Gauge) measureLocked(report *metapb.ReplicaReport, passed time.Duration) *replicaGauge {
	shard, leads := kv.ShardID(report.Shard), report.Leads.GetShard()
	old, total := g.replicas[shard], g.meter.Work(shard)
	if old != nil && old.generation == report.Generation && (old.leads == nil) == (leads == nil) {
		old.work.add(total, passed)
		old.operations = report.Reads + report.Writes
		return old
	}
	r := &replicaGauge{work: average{total: total}, generation: report.Generation, leads: leads}
	if old != nil && old.generation == report.Generation {
		r.neededUntil = old.neededUntil
	}
	return r
}
