package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/internal/bench"
)

// watchDriver is a driver of a system that returns changes.
type watchDriver interface {
	benchDriver
	// watch calls seen with the time of each put, which is its value, until ctx ends. It calls ready
	// when the watch has begun. Each call uses its own connection, unless the driver
	// shares one.
	watch(ctx context.Context, id int, ready func(), seen func(value []byte)) error
}

// watchLoad is what the watches of a cluster are measured with.
type watchLoad struct {
	watches int
	writers int
	pause   time.Duration // of a writer after each put; 0 = none
}

var watchLoads = []watchLoad{{1, 1, 20 * time.Millisecond}, {1, 4, 0}, {100, 4, 0}, {1000, 4, 0}}

// watchFigure is one measurement.
type watchFigure struct {
	puts, putsWithout float64 // a second, with and without watches
	events            float64 // a second, at all watches together
	p50, p99          time.Duration
}

// measureWatches prints how fast changes arrive at watches of all keys, and what the watches cost
// writers.
func measureWatches(ctx context.Context, o options) error {
	figures := map[string][]watchFigure{}
	var names []string
	for round := range o.rounds {
		for _, s := range []system{quorate(o, 1), quorate(o, 8), etcd(o, etcdName, 1)} {
			if !matches(s.name, o.only) {
				continue
			}
			for _, l := range watchLoads {
				name := fmt.Sprintf("| %d watches, %d writers, %s apart | %s ", l.watches, l.writers, l.pause, s.name)
				f, err := measureWatch(ctx, s, l, o.duration)
				if err != nil {
					return fmt.Errorf("%s: %w", name, err)
				}
				fmt.Fprintf(os.Stderr, "round %d %s%+v\n", round+1, name, f)
				if figures[name] = append(figures[name], f); round == 0 {
					names = append(names, name)
				}
			}
		}
	}
	fmt.Println("| load | system | puts a second | without watches | ratio | events a second | p50 | p99 |\n|---|---|---|---|---|---|---|---|")
	slices.Sort(names)
	for _, name := range names {
		median := func(of func(watchFigure) float64) float64 {
			var all []float64
			for _, f := range figures[name] {
				all = append(all, of(f))
			}
			slices.Sort(all)
			return all[len(all)/2]
		}
		fmt.Printf("%s| %.0f | %.0f | %.2f | %.0f | %.1f ms | %.1f ms |\n", name,
			median(func(f watchFigure) float64 { return f.puts }), median(func(f watchFigure) float64 { return f.putsWithout }),
			median(func(f watchFigure) float64 { return f.puts / f.putsWithout }), median(func(f watchFigure) float64 { return f.events }),
			median(func(f watchFigure) float64 { return f.p50.Seconds() * 1000 }), median(func(f watchFigure) float64 { return f.p99.Seconds() * 1000 }))
	}
	return nil
}

// measureWatch measures one load with watches and without.
func measureWatch(ctx context.Context, s system, l watchLoad, duration time.Duration) (f watchFigure, err error) {
	err = s.run(ctx, func(r *running) (err error) {
		d, err := r.connect(false)
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, d.Close()) }()
		without, err := putFor(ctx, d, l, duration, nil)
		if err != nil {
			return err
		}
		f, err = measurePuts(ctx, d, l, duration)
		f.putsWithout = without
		return err
	})
	return f, err
}

// measurePuts measures one load with watches.
func measurePuts(ctx context.Context, d watchDriver, l watchLoad, duration time.Duration) (f watchFigure, err error) {
	watching, cancel := context.WithCancel(ctx)
	defer cancel()
	var acked sync.Map // when a put was answered, by value
	var events atomic.Int64
	var delays []time.Duration // at the first watch
	var began, ended sync.WaitGroup
	failed := make(chan error, l.watches)
	for i := range l.watches {
		began.Add(1)
		ready := sync.OnceFunc(began.Done)
		ended.Go(func() {
			err := d.watch(watching, i, ready, func(value []byte) {
				if events.Add(1); i == 0 {
					delays = append(delays, delay(&acked, string(value)))
				}
			})
			if ready(); watching.Err() == nil {
				failed <- fmt.Errorf("watch %d ended: %w", i, err)
			}
		})
	}
	began.Wait()
	start := time.Now()
	f.puts, err = putFor(ctx, d, l, duration, &acked)
	f.events = float64(events.Load()) / time.Since(start).Seconds()
	cancel()
	ended.Wait()
	if len(failed) > 0 {
		err = errors.Join(err, <-failed)
	}
	if slices.Sort(delays); len(delays) > 0 {
		f.p50, f.p99 = delays[len(delays)/2], delays[len(delays)*99/100]
	}
	return f, err
}

// delay returns how long after its answer a put has arrived, 0 if it came first.
func delay(acked *sync.Map, value string) time.Duration {
	now := time.Now()
	if at, ok := acked.Load(value); ok {
		return now.Sub(at.(time.Time))
	}
	return 0
}

// putFor writes for some time, and returns the puts a second.
func putFor(ctx context.Context, d bench.Driver, l watchLoad, duration time.Duration, acked *sync.Map) (float64, error) {
	var puts atomic.Int64
	errs := make([]error, l.writers)
	var writers sync.WaitGroup
	start := time.Now()
	for i := range l.writers {
		writers.Go(func() {
			session, err := d.Session(ctx)
			for n := 0; err == nil && time.Since(start) < duration; n++ {
				value := fmt.Sprintf("%d/%d/%d", start.UnixNano(), i, n)
				if err = session.Put(ctx, fmt.Sprintf("%c%d/%d", "05AFMVaemz"[n%10], i, n%1000), []byte(value)); err != nil {
					break
				}
				if puts.Add(1); acked != nil {
					acked.Store(value, time.Now())
				}
				time.Sleep(l.pause)
			}
			if errs[i] = err; session != nil {
				errs[i] = errors.Join(err, session.Close())
			}
		})
	}
	writers.Wait()
	return float64(puts.Load()) / time.Since(start).Seconds(), errors.Join(errs...)
}

func (q *quorateDriver) watch(ctx context.Context, id int, ready func(), seen func([]byte)) error {
	c, err := client.New(client.Config{Endpoints: []string{q.options.Endpoints[id%len(q.options.Endpoints)]}, EndpointsOnly: true})
	if err != nil {
		return err
	}
	defer c.Close()
	for e, err := range c.Watch(ctx, client.Watch{}) {
		if err != nil {
			return err
		}
		if ready(); e.Type == client.EventPut {
			seen(e.Value)
		}
	}
	return nil
}

func (d *etcdDriver) watch(ctx context.Context, id int, ready func(), seen func([]byte)) error {
	var c *clientv3.Client
	if endpoints := d.groups[0]; d.shared != nil {
		c = d.shared[0]
	} else {
		var err error
		if c, err = clientv3.New(clientv3.Config{Endpoints: []string{endpoints[id%len(endpoints)]}, DialTimeout: 5 * time.Second}); err != nil {
			return err
		}
		defer c.Close()
	}
	for answer := range c.Watch(ctx, "\x00", clientv3.WithFromKey(), clientv3.WithCreatedNotify()) {
		if err := answer.Err(); err != nil {
			return err
		}
		ready()
		for _, e := range answer.Events {
			seen(e.Kv.Value)
		}
	}
	return ctx.Err()
}
