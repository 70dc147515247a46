package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"sort"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/quorate-db/quorate/client"
)

// traffic is the requests for keys that a node received between two readings.
type traffic struct {
	PerSecond float64 `json:"per_second"`
	P50       float64 `json:"p50_seconds"` // upper bounds of the histogram's buckets, interpolated
	P99       float64 `json:"p99_seconds"`
}

// metersTimeout bounds one reading of a node, metersBytesMax its response, and metersAtOnce the
// concurrent readings.
const (
	metersTimeout  = 2 * time.Second
	metersBytesMax = 8 << 20
	metersAtOnce   = 16
)

// meters reads the histogram of operations from the /metrics of nodes.
type meters struct {
	http   http.Client
	scheme string
	token  func() string // "" for none

	mu   sync.Mutex
	last map[string]meter // by node id; guarded by mu
}

// meter is the histogram at one time: bucket bound → cumulative count.
type meter struct {
	at        time.Time
	buckets   map[float64]float64
	crossed   float64 // transactions over several shards
	conflicts float64 // of those
}

func newMeters(secure bool, trust *tls.Config, token string) *meters {
	m := &meters{scheme: "http", token: func() string { return token }, last: map[string]meter{}}
	if secure {
		m.scheme = "https"
	}
	m.http = http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 1, IdleConnTimeout: 30 * time.Second, TLSClientConfig: trust}, Timeout: metersTimeout}
	return m
}

// meters returns meters with the command's credentials, which they read again as a client does.
func (f *clientFlags) meters() (*meters, error) {
	config, err := f.clientConfig()
	if err != nil {
		return nil, err
	}
	m := newMeters(isHTTPS(f.endpoints[0]), config.TLS, config.Token)
	if config.TokenSource != nil {
		m.token = func() string {
			token, _ := config.TokenSource() // without one, a frame lacks its rates
			return token
		}
	}
	if config.TLSSource != nil {
		m.http.Transport.(*http.Transport).DialTLSContext = func(ctx context.Context, network, address string) (net.Conn, error) {
			return (&tls.Dialer{Config: config.TLSSource()}).DialContext(ctx, network, address)
		}
	}
	return m, nil
}

func (m *meters) close() { m.http.CloseIdleConnections() }

// read reads the metrics of all living nodes and returns the traffic since the last reading. It
// leaves out nodes that do not answer or are read for the first time.
func (m *meters) read(ctx context.Context, nodes []client.Node) map[string]traffic {
	out := map[string]traffic{}
	places := make(chan struct{}, metersAtOnce)
	var wg sync.WaitGroup
	for _, n := range nodes {
		if !n.Alive {
			continue
		}
		wg.Go(func() {
			places <- struct{}{}
			defer func() { <-places }()
			now, err := m.ask(ctx, n.HTTPAddress)
			m.mu.Lock()
			defer m.mu.Unlock()
			before, known := m.last[n.ID]
			if err != nil {
				delete(m.last, n.ID)
				return
			}
			m.last[n.ID] = now
			if known {
				out[n.ID] = now.since(before)
			}
		})
	}
	wg.Wait()
	return out
}

func (m *meters) ask(ctx context.Context, address string) (meter, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, m.scheme+"://"+address+"/metrics", http.NoBody)
	if err != nil {
		return meter{}, err
	}
	if token := m.token(); token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	resp, err := m.http.Do(req)
	if err != nil {
		return meter{}, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return meter{}, fmt.Errorf("metrics of %s: %s", address, resp.Status)
	}
	return readMeter(io.LimitReader(resp.Body, metersBytesMax))
}

// readMeter reads the one histogram from Prometheus' text format.
func readMeter(r io.Reader) (meter, error) {
	m := meter{at: time.Now(), buckets: map[float64]float64{}}
	lines := bufio.NewScanner(r)
	lines.Buffer(nil, 1<<20)
	for lines.Scan() {
		m.crossed += valueOf(lines.Text(), "quorate_transactions_total")
		m.conflicts += valueOf(lines.Text(), "quorate_transaction_conflicts_total")
		rest, ok := strings.CutPrefix(lines.Text(), "quorate_operation_seconds_bucket{")
		if !ok {
			continue
		}
		_, bound, ok := strings.Cut(rest, `le="`)
		if !ok {
			continue
		}
		bound, value, ok := strings.Cut(bound, `"`)
		if !ok {
			continue
		}
		fields := strings.Fields(value[strings.IndexByte(value, '}')+1:])
		if len(fields) == 0 {
			continue
		}
		le, err1 := strconv.ParseFloat(bound, 64)
		count, err2 := strconv.ParseFloat(fields[0], 64)
		if err1 == nil && err2 == nil {
			m.buckets[le] += count // all kinds of operations together
		}
	}
	return m, lines.Err()
}

// valueOf returns the value in a line of Prometheus' text format, 0 if it is not about the metric.
func valueOf(line, metric string) float64 {
	rest, ok := strings.CutPrefix(line, metric)
	if !ok || rest == "" || rest[0] != '{' && rest[0] != ' ' {
		return 0
	}
	value, _ := strconv.ParseFloat(strings.TrimSpace(rest[strings.LastIndexByte(rest, '}')+1:]), 64)
	return value
}

// since returns the traffic between two readings of one node.
func (m meter) since(before meter) traffic {
	bounds := make([]float64, 0, len(m.buckets))
	for le := range m.buckets {
		bounds = append(bounds, le)
	}
	sort.Float64s(bounds)
	counts := make([]float64, len(bounds))
	for i, le := range bounds {
		counts[i] = m.buckets[le] - before.buckets[le]
	}
	seconds := m.at.Sub(before.at).Seconds()
	if len(counts) == 0 || seconds <= 0 || counts[len(counts)-1] <= 0 { // no requests, or the node was restarted
		return traffic{}
	}
	return traffic{PerSecond: counts[len(counts)-1] / seconds, P50: quantile(bounds, counts, 0.5), P99: quantile(bounds, counts, 0.99)}
}

// quantile interpolates within the bucket, as Prometheus does.
func quantile(bounds, counts []float64, q float64) float64 {
	rank := q * counts[len(counts)-1]
	i := sort.Search(len(counts), func(i int) bool { return counts[i] >= rank })
	if i == len(counts) {
		return 0
	}
	if math.IsInf(bounds[i], 1) {
		if i == 0 {
			return 0
		}
		return bounds[i-1]
	}
	low, below := 0.0, 0.0
	if i > 0 {
		low, below = bounds[i-1], counts[i-1]
	}
	if counts[i] == below {
		return bounds[i]
	}
	return low + (bounds[i]-low)*(rank-below)/(counts[i]-below)
}
