package metrics

import (
	"log/slog"
	"net/http"
	"runtime"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/quorate-db/quorate/internal/spool"
)

// Bounds of labels (M1). Values beyond them are counted under "other".
const (
	shardsMax   = 512 // replicas with series of their own, on one node
	requestsMax = 256 // (route, method, status class)
	codesMax    = 64  // codes of problems
	peersMax    = 128 // other nodes
	namesMax    = 32  // reasons and kinds that other packages name
	labelOther  = "other"

	scrapesMax = 4 // at the same time
)

// Options identify the node that is measured.
type Options struct {
	Release string // of the binary; "" = unknown
	// PeerClasses names the classes of connections between nodes: class c of the
	// hooks is PeerClasses[c].
	PeerClasses []string
	Logger      *slog.Logger // nil = none
}

// Metrics holds all metrics of one node. Its methods may be called from any
// goroutine and do not block.
type Metrics struct {
	registry   *prometheus.Registry
	summarized *prometheus.Registry // the same with summary instead of shards
	log        *slog.Logger
	source     atomic.Pointer[func() Snapshot]

	shards     *shards
	summary    *summary
	requests   *requests
	operations *operations
	router     *routerStats
	txns       *txnStats
	watches    *watchStats
	mesh       *meshStats
	placement  *placementStats
	logSync    prometheus.Histogram
}

// New makes the metrics of a node, all zero.
func New(o Options) *Metrics {
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.Release == "" {
		o.Release = "unknown"
	}
	m := &Metrics{registry: prometheus.NewRegistry(), summarized: prometheus.NewRegistry(), log: o.Logger}
	r := maker{m.registry, m.summarized}
	r.register(
		collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
		prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "quorate_stderr_lines_dropped_total",
			Help: "Log lines that were dropped, because standard error did not accept them.",
		}, func() float64 { return float64(spool.Dropped()) }),
	)
	r.gauge("quorate_build_info", "Always 1; the labels describe the binary.", "release", "go").
		WithLabelValues(o.Release, runtime.Version()).Set(1)
	m.logSync = r.histogram("quorate_log_sync_seconds",
		"Time that one sync of the shared Raft log took.", syncBuckets()).WithLabelValues().(prometheus.Histogram)
	m.shards = newShards(maker{m.registry})
	m.summary = newSummary(maker{m.summarized})
	m.requests, m.operations = newRequests(r), newOperations(r)
	m.router = newRouterStats(r)
	m.txns = newTxnStats(r)
	m.watches = newWatchStats(r)
	m.mesh = newMeshStats(r, o.PeerClasses)
	m.placement = newPlacementStats(r)
	m.registry.MustRegister(newStatus(m, false))
	m.summarized.MustRegister(newStatus(m, true))
	return m
}

// Watch makes every later scrape read the state of the node from source, which must answer within
// about a second.
func (m *Metrics) Watch(source func() Snapshot) { m.source.Store(&source) }

// Handler serves the metrics. With the query parameter summary, the series do not grow with the shards.
func (m *Metrics) Handler() http.Handler {
	opts := promhttp.HandlerOpts{
		ErrorLog:            slog.NewLogLogger(m.log.Handler(), slog.LevelWarn),
		ErrorHandling:       promhttp.ContinueOnError,
		MaxRequestsInFlight: scrapesMax,
	}
	full, summarized := promhttp.HandlerFor(m.registry, opts), promhttp.HandlerFor(m.summarized, opts)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if q := r.URL.Query(); q.Has("summary") && q.Get("summary") != "false" {
			summarized.ServeHTTP(w, r)
		} else {
			full.ServeHTTP(w, r)
		}
	})
}

// LogSync counts a sync of the shared Raft log.
func (m *Metrics) LogSync(took time.Duration) { m.logSync.Observe(took.Seconds()) }

// maker creates and registers metrics.
type maker []*prometheus.Registry

func (r maker) register(all ...prometheus.Collector) {
	for _, registry := range r {
		registry.MustRegister(all...)
	}
}

func (r maker) counter(name, help string, labels ...string) *prometheus.CounterVec {
	v := prometheus.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, labels)
	r.register(v)
	return v
}

func (r maker) gauge(name, help string, labels ...string) *prometheus.GaugeVec {
	v := prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: name, Help: help}, labels)
	r.register(v)
	return v
}

func (r maker) histogram(name, help string, buckets []float64, labels ...string) *prometheus.HistogramVec {
	v := prometheus.NewHistogramVec(prometheus.HistogramOpts{Name: name, Help: help, Buckets: buckets}, labels)
	r.register(v)
	return v
}

// requestBuckets are the buckets for the latency of requests.
func requestBuckets() []float64 {
	return []float64{.0005, .001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 30}
}

// syncBuckets are the buckets for the latency of disks.
func syncBuckets() []float64 {
	return []float64{.0001, .00025, .0005, .001, .0025, .005, .01, .025, .05, .1, .25, 1, 5}
}

// shardBuckets has fewer buckets, because each shard has its own histograms.
func shardBuckets() []float64 {
	return []float64{.00025, .001, .0025, .005, .01, .025, .1, .25, 1, 5}
}

// result returns the value of the label "result".
func result(ok bool) string {
	if ok {
		return "ok"
	}
	return "failed"
}

func asNumber(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

func decimal[T ~uint64](v T) string { return strconv.FormatUint(uint64(v), 10) }
