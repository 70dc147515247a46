package etcdapi

import (
	"context"
	"net/http"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quorate-db/quorate/internal/gateway"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// NodeMetrics has those of etcd's series that are the same for all ports of a node.
type NodeMetrics struct {
	logSync   prometheus.Histogram
	roundTrip *prometheus.HistogramVec
}

// NewNodeMetrics returns metrics that are all zero.
func NewNodeMetrics() *NodeMetrics {
	return &NodeMetrics{
		logSync: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "etcd_disk_wal_fsync_duration_seconds", Help: "Time that one sync of the node's Raft log took.", Buckets: prometheus.ExponentialBuckets(0.001, 2, 14),
		}),
		roundTrip: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "etcd_network_peer_round_trip_time_seconds", Help: "Round trips to another node.", Buckets: prometheus.ExponentialBuckets(0.0001, 2, 16),
		}, []string{"To"}),
	}
}

// LogSync counts a sync of the Raft log.
func (m *NodeMetrics) LogSync(took time.Duration) { m.logSync.Observe(took.Seconds()) }

// RoundTrip counts a round trip to another node.
func (m *NodeMetrics) RoundTrip(to kv.NodeID, took time.Duration) {
	m.roundTrip.WithLabelValues(strconv.FormatUint(uint64(to), 16)).Observe(took.Seconds())
}

// metrics has the series of a port, under the names that etcd's alerts and dashboards read.
type metrics struct {
	handler                        http.Handler
	started, handled               *prometheus.CounterVec
	seconds                        *prometheus.HistogramVec
	leaderChanges, proposalsFailed prometheus.Counter
	watches, watchStreams          atomic.Int64
}

func newMetrics(s *Server) *metrics {
	labels := []string{"grpc_type", "grpc_service", "grpc_method"}
	m := &metrics{
		started: prometheus.NewCounterVec(prometheus.CounterOpts{Name: "grpc_server_started_total", Help: "Calls that began, over gRPC or JSON."}, labels),
		handled: prometheus.NewCounterVec(prometheus.CounterOpts{Name: "grpc_server_handled_total", Help: "Calls that ended."}, append(labels, "grpc_code")),
		seconds: prometheus.NewHistogramVec(prometheus.HistogramOpts{Name: "grpc_server_handling_seconds", Help: "Time that unary calls took."}, labels),

		leaderChanges:   prometheus.NewCounter(prometheus.CounterOpts{Name: "etcd_server_leader_changes_seen_total", Help: "Leaders of the keyspace that this node has seen."}),
		proposalsFailed: prometheus.NewCounter(prometheus.CounterOpts{Name: "etcd_server_proposals_failed_total", Help: "Writes that failed for lack of a leader, of time or of room in a queue."}),
	}
	registry := prometheus.NewRegistry()
	registry.MustRegister(m.started, m.handled, m.seconds, m.leaderChanges, m.proposalsFailed, gauges{s},
		collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	if node := s.opts.NodeMetrics; node != nil {
		registry.MustRegister(node.logSync, node.roundTrip)
	}
	m.handler = promhttp.HandlerFor(registry, promhttp.HandlerOpts{ErrorHandling: promhttp.ContinueOnError})
	return m
}

// measured returns the handler of a method, with its calls counted.
func (m *metrics) measured(service string, method grpc.StreamDesc) grpc.StreamHandler {
	kind := "unary"
	if method.ClientStreams {
		kind = "bidi_stream"
	} else if method.ServerStreams {
		kind = "server_stream"
	}
	labels := prometheus.Labels{"grpc_type": kind, "grpc_service": service, "grpc_method": method.StreamName}
	started, handled := m.started.With(labels), m.handled.MustCurryWith(labels)
	succeeded := handled.WithLabelValues(codes.OK.String())
	var seconds prometheus.Observer
	if kind == "unary" && method.StreamName != "Lock" && method.StreamName != "Campaign" { // those wait for other clients
		seconds = m.seconds.With(labels)
	}
	return func(srv any, stream grpc.ServerStream) error {
		began := time.Now()
		started.Inc()
		err := method.Handler(srv, stream)
		if err == nil {
			succeeded.Inc()
		} else {
			handled.WithLabelValues(status.Code(err).String()).Inc()
		}
		if seconds != nil {
			seconds.Observe(time.Since(began).Seconds())
		}
		return err
	}
}

// gauges reads the present state at each scrape. It describes nothing beforehand, because the series of the
// keyspace are absent while that cannot be read.
type gauges struct{ s *Server }

func (gauges) Describe(chan<- *prometheus.Desc) {}

func (g gauges) Collect(out chan<- prometheus.Metric) {
	gauge := func(name, help string, value int64, labels prometheus.Labels) {
		out <- prometheus.MustNewConstMetric(prometheus.NewDesc(name, help, nil, labels), prometheus.GaugeValue, float64(value))
	}
	s, number := g.s, map[bool]int64{true: 1}
	leader := s.leader.node.Load()
	gauge("etcd_server_version", "The release of etcd whose API is served.", 1, prometheus.Labels{"server_version": etcdVersion})
	gauge("etcd_server_id", "The id of this member.", 1, prometheus.Labels{"server_id": strconv.FormatUint(s.member, 16)})
	gauge("etcd_server_has_leader", "Whether this node knows a leader of the keyspace.", number[leader != 0], nil)
	gauge("etcd_server_is_leader", "Whether this node leads the keyspace.", number[leader == s.member], nil)
	gauge("etcd_debugging_mvcc_watcher_total", "Watches at this port.", s.metrics.watches.Load(), nil)
	gauge("etcd_debugging_mvcc_watch_stream_total", "Streams of watches at this port.", s.metrics.watchStreams.Load(), nil)
	info, ok := s.opts.Find(s.opts.Keyspace)
	if !ok {
		return
	}
	gauge("etcd_server_quota_backend_bytes", "The quota of the keyspace.", info.Wanted.GetQuotaBytes(), nil)
	ctx, cancel := context.WithTimeout(s.life, leaderPatience)
	defer cancel()
	if served, err := s.readStatus(ctx, info.Prefix, kv.ReadOptions{Consistency: kv.Stale}); err == nil {
		keyspaceGauges(served.Keyspace, func(name, help string, value int64) { gauge(name, help, value, nil) })
	}
}

func keyspaceGauges(k *kvpb.KeyspaceStatus, gauge func(name, help string, value int64)) {
	gauge("etcd_mvcc_db_total_size_in_bytes", "Bytes of live keys and values, which the quota counts.", k.LiveBytes)
	gauge("etcd_mvcc_db_total_size_in_use_in_bytes", "The same: there is nothing to defragment.", k.LiveBytes)
	gauge("etcd_debugging_mvcc_keys_total", "Keys of the keyspace.", k.Keys)
	gauge("etcd_debugging_mvcc_current_revision", "Revision of the keyspace.", k.Revision)
	gauge("etcd_debugging_mvcc_compact_revision", "The oldest revision that can be read; 0 = all.", k.CompactedRevision)
}

// serveMetrics serves /metrics to the callers that may read the node's own metrics.
func (s *Server) serveMetrics(ctx context.Context, w http.ResponseWriter, r *http.Request) error {
	c := &call{s: s}
	err := c.admit(ctx, gateway.Info{Class: gateway.ClassProbe, Need: gateway.NeedLastToken}, tokenOf(ctx))
	if err == nil {
		_ = http.NewResponseController(w).SetWriteDeadline(c.Deadline())
		s.metrics.handler.ServeHTTP(w, r)
	}
	c.End(codeOf(err))
	return etcdError(err)
}
