package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate-db/quorate/internal/localcluster"
	"github.com/quorate-db/quorate/internal/task"
)

const (
	growthMachines = 9
	growthClients  = 100 // of each machine
	growthKeys     = 20_000
	growthValue    = 1 << 10

	growthStep = 5 * time.Second
	// In steps: half a minute, and the time with all machines.
	growthWindow = 6
	growthAfter  = 5 * growthWindow
)

// growth is the course of one trial.
type growth struct {
	rates  []float64 // of each step; the machines join after growthWindow
	idlest float64   // the least CPU time of a node in the last window, as a share of the most
}

// growthSuite adds six machines to three saturated ones, with default settings and plain HTTP clients at all
// nodes. Each load runs once, on a new cluster.
func growthSuite() suite {
	return suite{
		name: "growth", file: "scale.md", loads: []load{{name: "put"}, {name: "get"}, {name: "scan"}},
		ownMeasure: measureGrowth, tables: growthTables, chartFile: "growth.svg", chart: growthChart,
	}
}

// growthRequest returns the format of a load's request. Its argument is the number of a key.
func growthRequest(name string) string {
	const head = " HTTP/1.1\r\nHost: localhost\r\n"
	switch name {
	case "put":
		return "PUT /v1/kv/k%06d" + head + fmt.Sprintf("Content-Length: %d\r\n\r\n", growthValue) + strings.Repeat("x", growthValue)
	case "get":
		return "GET /v1/kv/k%06d" + head + "\r\n"
	default:
		return "GET /v1/kv?keys_only=true&limit=20&start=k%06d" + head + "\r\n"
	}
}

func measureGrowth(ctx context.Context, o options, res *results) error {
	sys := quorateSpec{name: "Quorate", machines: nodes, spare: growthMachines - nodes, shards: 1}.system(o)
	for _, l := range res.loads {
		fmt.Fprintf(os.Stderr, "%s growth: %s\n", time.Now().Format(time.TimeOnly), l.name)
		err := sys.run(ctx, func(r *running) error {
			t := &growthTrial{cluster: r.cluster, request: growthRequest(l.name)}
			ctx, cancel := context.WithCancel(ctx)
			g, err := t.run(ctx)
			cancel()
			if err == nil {
				res.growths = append(res.growths, g)
			}
			return errors.Join(err, t.close())
		})
		if err != nil {
			return fmt.Errorf("%s: %w", l.name, err)
		}
	}
	return nil
}

type growthTrial struct {
	cluster  *localcluster.Cluster
	request  string
	served   atomic.Int64
	clients  sync.WaitGroup
	releases []func() error
}

func (t *growthTrial) run(ctx context.Context) (g growth, err error) {
	if err := t.fill(ctx); err != nil {
		return g, err
	}
	for node := 1; node <= nodes; node++ {
		if err := t.load(ctx, node); err != nil {
			return g, err
		}
	}
	t.sample(ctx, 2) // warm-up
	g.rates = t.sample(ctx, growthWindow)
	for t.cluster.Count() < growthMachines {
		node := t.cluster.Add()
		if err := t.cluster.Start(node); err != nil {
			return g, err
		}
		if err := t.load(ctx, node); err != nil {
			return g, err
		}
	}
	g.rates = append(g.rates, t.sample(ctx, growthAfter-growthWindow)...)
	before := t.processorTimes()
	g.rates = append(g.rates, t.sample(ctx, growthWindow)...)
	used := t.processorTimes()
	for i := range used {
		if !t.cluster.Running(i + 1) {
			return g, fmt.Errorf("node %d has stopped:\n%s", i+1, t.cluster.LogTail(i+1, 40))
		}
		used[i] -= before[i]
	}
	g.idlest = slices.Min(used).Seconds() / slices.Max(used).Seconds()
	return g, ctx.Err()
}

// close waits for the clients, whose context has ended, and lifts the limits.
func (t *growthTrial) close() (err error) {
	t.clients.Wait()
	for _, release := range t.releases {
		err = errors.Join(err, release())
	}
	return err
}

func (t *growthTrial) fill(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	ops := make([]string, growthKeys)
	for i := range ops {
		ops[i] = fmt.Sprintf(`{"op":"put","key":"k%06d","value":%q}`, i, strings.Repeat("x", growthValue))
	}
	for batch := range slices.Chunk(ops, 500) {
		if err := request(ctx, http.MethodPost, t.cluster.Endpoint(1)+"/v1/batch", `{"ops":[`+strings.Join(batch, ",")+"]}"); err != nil {
			return err
		}
	}
	return nil
}

// load limits a node's CPU time, and starts its clients once it is ready, as a load balancer would.
func (t *growthTrial) load(ctx context.Context, node int) error {
	release, err := limitProcessor([]int{t.cluster.PID(node)}, overloadShare)
	if err != nil {
		return err
	}
	t.releases = append(t.releases, release)
	t.clients.Go(func() {
		ready := func(ctx context.Context) error {
			return request(ctx, http.MethodGet, t.cluster.Endpoint(node)+"/v1/kv/k000000", "")
		}
		if t.cluster.PollNode(ctx, node, 200*time.Millisecond, ready) != nil {
			return // run reports a node that has stopped
		}
		for range growthClients {
			t.clients.Go(func() {
				for task.Pause(ctx, rand.N(time.Second)) {
					t.send(ctx, t.cluster.HTTPAddress(node))
				}
			})
		}
	})
	return nil
}

// send sends one request after another, until the connection fails or ctx ends. An http.Client would need
// about as much CPU time as the nodes have.
func (t *growthTrial) send(ctx context.Context, address string) {
	conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", address)
	if err != nil {
		return
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	for in := bufio.NewReader(conn); ; {
		if _, err := fmt.Fprintf(conn, t.request, rand.N(growthKeys)); err != nil {
			return
		}
		resp, err := http.ReadResponse(in, nil)
		if err != nil {
			return
		}
		if _, err := io.Copy(io.Discard, resp.Body); err != nil {
			return
		}
		if resp.StatusCode/100 == 2 {
			t.served.Add(1)
		} else {
			task.Pause(ctx, time.Second/2)
		}
	}
}

// sample returns the rates of the next steps.
func (t *growthTrial) sample(ctx context.Context, steps int) (rates []float64) {
	for range steps {
		began, before := time.Now(), t.served.Load()
		task.Pause(ctx, growthStep)
		rates = append(rates, float64(t.served.Load()-before)/time.Since(began).Seconds())
	}
	fmt.Fprintf(os.Stderr, "  %d machines: %.0f\n", t.cluster.Count(), rates)
	return rates
}

func (t *growthTrial) processorTimes() (times []time.Duration) {
	for node := 1; node <= t.cluster.Count(); node++ {
		times = append(times, processorTime([]int{t.cluster.PID(node)}))
	}
	return times
}
