package main

import (
	"context"
	"fmt"
	"html"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate-db/quorate/internal/bench"
	"github.com/quorate-db/quorate/internal/task"
)

const (
	overloadShare = 0.1
	// patience is how long a client of the overload suite waits for a response.
	patience = 2 * time.Second
	// floodRamp is the time within which its clients begin, floodWarmup the time that is not counted.
	floodRamp   = 3 * time.Second
	floodWarmup = 5 * time.Second
)

// overloadSuite gives three small machines ever more clients.
func overloadSuite(o options) suite {
	args := []string{"--setting", "split_load=0,merge_bytes=0"}
	s := suite{name: "overload", file: "scale.md", share: overloadShare, tables: overloadTables, chartFile: "overload.svg", chart: overloadChart}
	s.systems = []system{
		quorateSpec{name: "Quorate, 8 shards", machines: nodes, shards: 8, args: args}.system(o),
		quorateSpec{name: "Quorate's etcd port", machines: nodes, shards: 1, keyspaces: 1, args: args}.system(o),
		etcd(o, etcdName, 1),
	}
	for _, n := range []int{100, 400, 1500, 4500} {
		s.loads = append(s.loads, load{name: fmt.Sprintf("%d clients", n), workload: workload("put"), clients: n, shared: true, flood: putOf(100)})
	}
	return s
}

// floodRequest sends one request of a flood. key returns a random key that exists.
type floodRequest func(ctx context.Context, s bench.Session, key func() string) error

func putOf(size int) floodRequest {
	value := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{}).Read(value) // it cannot fail
	return func(ctx context.Context, s bench.Session, key func() string) error { return s.Put(ctx, key(), value) }
}

// floodsSuite is overloadSuite with other requests.
func floodsSuite(o options) suite {
	s, value := overloadSuite(o), make([]byte, 100)
	s.name, s.loads, s.chartFile = "floods", nil, ""
	add := func(name string, send floodRequest) {
		for _, n := range []int{400, 1500, 4500} {
			s.loads = append(s.loads, load{
				name: fmt.Sprintf("%s, %d clients", name, n), workload: workload("put"), clients: n, shared: true, flood: send, thorough: n == 1500,
			})
		}
	}
	add("get", func(ctx context.Context, s bench.Session, key func() string) error {
		_, err := s.Get(ctx, key(), false)
		return err
	})
	add("scan of 100", func(ctx context.Context, s bench.Session, key func() string) error {
		_, err := s.Scan(ctx, key(), 100)
		return err
	})
	add("put of one key", func(ctx context.Context, s bench.Session, _ func() string) error { return s.Put(ctx, "hot", value) })
	add("transaction of 2 keys", func(ctx context.Context, s bench.Session, key func() string) error {
		return s.Txn(ctx, slices.Compact([]string{key(), key()}), value)
	})
	add("put of 16 KiB", putOf(16<<10))
	return s
}

// flood runs clients that give up after patience, and pause for about a second after a failure. They use the
// endpoints, or the driver if there are none.
func flood(ctx context.Context, d bench.Driver, endpoints []string, send floodRequest, config bench.Config) (figure, error) {
	session, err := d.Session(ctx)
	if err != nil {
		return figure{}, err
	}
	begin := time.Now().Add(floodWarmup)
	ctx, cancel := context.WithDeadline(ctx, begin.Add(config.Duration))
	defer cancel()
	sendInTime := func(s bench.Session) error {
		ctx, cancel := context.WithTimeout(ctx, patience)
		defer cancel()
		return send(ctx, s, config.RandomKey)
	}
	var served, failed atomic.Int64
	var all sync.WaitGroup
	for i := range config.Clients {
		all.Go(func() {
			own := session
			if len(endpoints) > 0 {
				own = newPlainSession(endpoints[i%len(endpoints)])
				defer own.Close()
			}
			for wait := rand.N(floodRamp); task.Pause(ctx, wait); {
				count := &served
				if wait = 0; sendInTime(own) != nil {
					count, wait = &failed, time.Second/2+rand.N(time.Second)
				}
				if ctx.Err() == nil && time.Now().After(begin) {
					count.Add(1)
				}
			}
		})
	}
	all.Wait()
	return figure{opsPerSecond: float64(served.Load()) / config.Duration.Seconds(), failed: failed.Load()}, session.Close()
}

func overloadTables(res *results, o options) string {
	var b strings.Builder
	o.warmup = floodWarmup
	fmt.Fprintf(&b, "%s. Each machine may use %.0f %% of a core.\n\n%s", o.conditions(), overloadShare*100, res.disturbance())
	res.table(&b, "requests per second within 2 s", func(f figure) float64 { return f.opsPerSecond }, "", "%.0f")
	res.failures(&b)
	return b.String()
}

// overloadChart draws the served rate against the number of clients, on a logarithmic scale.
func overloadChart(res *results) string {
	const top, bottom, left, width = 60, 260, 60, chartWidth - 120
	first, last, most := float64(res.loads[0].clients), float64(res.loads[len(res.loads)-1].clients), 1.0
	x := func(l load) int { return left + int(width*math.Log(float64(l.clients)/first)/math.Log(last/first)) }
	var b strings.Builder
	fmt.Fprintf(&b, `<path d="M%d %dV%dH%d" fill="none" stroke="#999"/><text x="%d" y="%d">puts served in a second</text>`+"\n",
		left, top, bottom, left+width, left, top-20)
	for _, l := range res.loads {
		fmt.Fprintf(&b, `<text x="%d" y="%d" text-anchor="middle">%s</text>`+"\n", x(l), bottom+18, l.name)
		for _, s := range res.systems {
			most = max(most, res.rate(s, l.name))
		}
	}
	for i, s := range res.systems {
		colour, legend := chartColours[i], left+i*width/len(res.systems)
		fmt.Fprintf(&b, `<rect x="%d" y="12" width="10" height="10" fill="%s"/><text x="%d" y="21">%s</text>`+"\n",
			legend, colour, legend+14, html.EscapeString(s))
		var points []string
		for _, l := range res.loads {
			rate := res.rate(s, l.name)
			y := bottom - int(rate/most*(bottom-top))
			fmt.Fprintf(&b, `<circle cx="%d" cy="%d" r="3" fill="%s"/><text x="%d" y="%d">%.0f</text>`+"\n", x(l), y, colour, x(l)+5, y-5, rate)
			points = append(points, fmt.Sprintf("%d,%d", x(l), y))
		}
		fmt.Fprintf(&b, `<polyline points="%s" fill="none" stroke="%s" stroke-width="2"/>`+"\n", strings.Join(points, " "), colour)
	}
	return svg("Puts served per second by number of clients", bottom+30, b.String())
}
