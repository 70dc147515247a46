package main

import (
	"context"
	"errors"
	"fmt"
	"html"
	"io"
	"math"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate-db/quorate/internal/bench"
	"github.com/quorate-db/quorate/internal/pause"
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
		s.loads = append(s.loads, load{name: fmt.Sprintf("%d clients", n), workload: workload("put"), clients: n, shared: true, floods: true})
	}
	return s
}

// plainPut returns a put over a separate connection, as by a program without a client library.
func plainPut(endpoint string) (put func(context.Context, string, []byte) error, done func()) {
	c := &http.Client{Transport: &http.Transport{}}
	return func(ctx context.Context, key string, value []byte) error {
		req, err := http.NewRequestWithContext(ctx, http.MethodPut, endpoint+"/v1/kv/"+key, strings.NewReader(string(value)))
		if err != nil {
			return err
		}
		resp, err := c.Do(req)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		if _, err = io.Copy(io.Discard, resp.Body); err == nil && resp.StatusCode >= http.StatusBadRequest {
			err = errors.New(resp.Status)
		}
		return err
	}, c.CloseIdleConnections
}

// flood runs clients that give up after patience, and pause for about a second after a failure. They use the
// endpoints, or the driver if there are none.
func flood(ctx context.Context, d bench.Driver, endpoints []string, clients int, duration time.Duration) (figure, error) {
	session, err := d.Session(ctx)
	if err != nil {
		return figure{}, err
	}
	begin := time.Now().Add(floodWarmup)
	ctx, cancel := context.WithDeadline(ctx, begin.Add(duration))
	defer cancel()
	var served, failed atomic.Int64
	var all sync.WaitGroup
	for i := range clients {
		all.Go(func() {
			put := session.Put
			if len(endpoints) > 0 {
				var done func()
				put, done = plainPut(endpoints[i%len(endpoints)])
				defer done()
			}
			for wait := rand.N(floodRamp); pause.For(ctx, wait); {
				count := &served
				if wait = 0; putInTime(ctx, put) != nil {
					count, wait = &failed, time.Second/2+rand.N(time.Second)
				}
				if ctx.Err() == nil && time.Now().After(begin) {
					count.Add(1)
				}
			}
		})
	}
	all.Wait()
	return figure{opsPerSecond: float64(served.Load()) / duration.Seconds(), failed: failed.Load()}, session.Close()
}

func putInTime(ctx context.Context, put func(context.Context, string, []byte) error) error {
	const letters = "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	return put(ctx, fmt.Sprintf("%c%d", letters[rand.N(len(letters))], rand.N(1000)), make([]byte, 100))
}

func overloadTables(res *results, o options) string {
	var b strings.Builder
	o.warmup, o.keys = floodWarmup, 62_000
	fmt.Fprintf(&b, "%s. Each machine may use %.0f %% of a core.\n\n%s", o.conditions(), overloadShare*100, res.disturbance())
	res.table(&b, "puts per second within 2 s", func(f figure) float64 { return f.opsPerSecond }, "", "%.0f")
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
