package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/quorate-db/quorate/internal/bench"
)

// measure runs all systems in turn, in several rounds. After an error it returns what it has.
func (s suite) measure(ctx context.Context, o options) (*results, error) {
	res := newResults(s.loads)
	if s.ownMeasure != nil {
		return res, s.ownMeasure(ctx, o, res)
	}
	for round := range o.rounds {
		for _, sys := range s.systems {
			loads := slices.DeleteFunc(slices.Clone(s.loads), func(l load) bool { return !matches(l.name, sys.loads) })
			if !matches(sys.name, o.only) || len(loads) == 0 {
				continue
			}
			fmt.Fprintf(os.Stderr, "%s %s, round %d of %d: %s\n", time.Now().Format(time.TimeOnly), s.name, round+1, o.rounds, sys.name)
			err := sys.run(ctx, func(r *running) error {
				t := trial{running: r, o: o, share: s.share}
				for _, l := range loads {
					f, err := t.measure(ctx, l)
					if err != nil {
						return fmt.Errorf("%s: %w", l.name, err)
					}
					res.add(sys.name, l.name, f)
					fmt.Fprintf(os.Stderr, "  %-42s %7.0f ops/s  p50 %6.0f us  servers %5.0f us/op  %4.0f MiB  written %4.1f  failed %d\n",
						l.name, f.opsPerSecond, f.p50, f.serverMicros(), f.residentMiB, f.written, f.failed)
				}
				return nil
			})
			if err != nil {
				return res, fmt.Errorf("%s: %w", sys.name, err)
			}
		}
	}
	return res, nil
}

// write replaces the suite's tables and chart in the repository.
func (s suite) write(res *results, o options) error {
	err := replaceTable(filepath.Join(o.root, "bench", "results", s.file), s.name, s.tables(res, o))
	if err != nil || s.chartFile == "" {
		return err
	}
	return os.WriteFile(filepath.Join(o.root, "docs", "internals", s.chartFile), []byte(s.chart(res)), 0o644)
}

// clientWarmup is the least warm-up for each client that has its own connections.
const clientWarmup = 10 * time.Millisecond

// trial is one run of a system, which gets the loads of a suite one after another.
type trial struct {
	*running
	o      options
	share  float64
	loaded *data // what was written last
}

// measure runs a load once.
func (t *trial) measure(ctx context.Context, l load) (figure, error) {
	g, err := t.prepare(ctx, l)
	if err != nil {
		return figure{}, err
	}
	f, err := g.run(ctx)
	return f, errors.Join(err, g.conn.Close())
}

// generator is a load that is ready to run.
type generator struct {
	trial  *trial
	load   load
	conn   watchDriver
	driver bench.Driver // conn, as the load uses it
	config bench.Config
}

// prepare connects, and writes the data of a load unless it is there. The caller closes the generator's conn.
func (t *trial) prepare(ctx context.Context, l load) (*generator, error) {
	d, err := t.connect(l.shared)
	if err != nil {
		return nil, err
	}
	if q, ok := d.(*quorateDriver); ok { // etcd's client always sends to any node
		q.anyNode = l.anyNode
	}
	var driver bench.Driver = d
	if l.updates {
		driver = &updater{Driver: d}
	} else if l.pages {
		driver = pager{d, l.data.prefix}
	}
	config := bench.Config{
		Workload: l.workload, Clients: l.clients, Warmup: t.o.warmup, Duration: t.o.duration, Seed: 1, ScanItems: cmp.Or(l.items, 100),
		Keys: cmp.Or(l.data.keys, t.o.keys), KeyPrefix: l.data.prefix, ValueBytes: cmp.Or(l.data.valueBytes, 100),
	}
	if !l.shared { // each client connects to all nodes and measures its distance to them
		config.Warmup = max(config.Warmup, time.Duration(l.clients)*clientWarmup)
	}
	if t.loaded == nil || *t.loaded != l.data || l.updates { // an updater learns the revisions by loading
		if err := t.fill(ctx, l, driver, config); err != nil {
			return nil, errors.Join(fmt.Errorf("load: %w", err), d.Close())
		}
		t.loaded = &l.data
	}
	return &generator{trial: t, load: l, conn: d, driver: driver, config: config}, nil
}

func (g *generator) run(ctx context.Context) (f figure, err error) {
	t, l, d, config := g.trial, g.load, g.conn, g.config
	release, err := limitProcessor(t.pids, t.share)
	if err != nil {
		return f, err
	}
	defer func() { err = errors.Join(err, release()) }()
	cpu, others, written, start := processorTime(t.pids), otherTime(t.pids), writtenBytes(t.pids), time.Now()
	if l.flood != nil {
		f, err = flood(ctx, d, t.endpoints, l.flood, config)
	} else if l.watches > 0 {
		var w watchFigure
		w, err = measurePuts(ctx, d, watchLoad{watches: l.watches, writers: l.clients}, config.Duration)
		f = figure{opsPerSecond: w.events, p50: float64(w.p50.Microseconds()), p99: float64(w.p99.Microseconds())}
	} else {
		var report bench.Report
		report, err = bench.Run(ctx, g.driver, config, &bench.Progress{})
		f = figure{opsPerSecond: report.OpsPerSecond, p50: float64(report.All.P50), p99: float64(report.All.P99), failed: report.Failed}
		for quote, n := range report.ErrorQuotes {
			fmt.Fprintf(os.Stderr, "  %d times: %s\n", n, quote)
		}
	}
	seconds := time.Since(start).Seconds()
	f.cores, f.residentMiB = (processorTime(t.pids)-cpu).Seconds()/seconds, residentMiB(t.pids)
	f.otherCores = (otherTime(t.pids) - others).Seconds() / seconds
	if l.workload.Name == "put" && l.data.valueBytes > 0 && f.opsPerSecond > 0 {
		f.written = (writtenBytes(t.pids) - written) / seconds / (f.opsPerSecond * float64(config.ValueBytes) * nodes)
	}
	return f, err
}

// fill writes the keys of a load. It uses a shared client, which is the fastest, unless the load's
// driver has to see the writes.
func (t *trial) fill(ctx context.Context, l load, driver bench.Driver, config bench.Config) (err error) {
	if !l.updates {
		var d watchDriver
		if d, err = t.connect(true); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, d.Close()) }()
		driver, config.Clients = d, min(64, 1+(4<<20)/config.ValueBytes)
	}
	for range max(1, l.data.versions) {
		if _, err := bench.Load(ctx, driver, config, &bench.Progress{}); err != nil {
			return err
		}
	}
	return nil
}
