package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/quorate-db/quorate/internal/bench"
)

// The speed of a shared machine drifts by tens of percent within a minute. To see a difference of a few
// percent, two systems stay up side by side, and get the same load in turns that are shorter than the drift.
const (
	turn       = 250 * time.Millisecond
	turnWarmup = 40 * time.Millisecond
)

// measurePaired compares each cluster of Quorate with its baseline, or else with etcd.
func measurePaired(ctx context.Context, o options, suites []suite) error {
	for _, s := range suites {
		for _, sys := range s.systems {
			layout, ours := strings.CutPrefix(sys.name, "quorate")
			name := etcdName
			if o.baseline != "" {
				name = baselineName + layout
			}
			other := slices.IndexFunc(s.systems, func(s system) bool { return s.name == name })
			loads := slices.DeleteFunc(slices.Clone(s.loads), func(l load) bool { return !matches(l.name, sys.loads) })
			if !ours || !matches(sys.name, o.only) || len(loads) == 0 {
				continue
			}
			if other < 0 || s.share > 0 {
				return fmt.Errorf("-paired does not work with the suite %s: use small, large or port", s.name)
			}
			fmt.Printf("\n| %s, to %s | rate | CPU time | memory | rate, to the Go client |\n|---|---|---|---|---|\n", sys.name, name)
			err := sys.run(ctx, func(a *running) error {
				return s.systems[other].run(ctx, func(b *running) error {
					return comparePair(ctx, &trial{running: a, o: o}, &trial{running: b, o: o}, loads)
				})
			})
			if err != nil {
				return fmt.Errorf("%s: %w", sys.name, err)
			}
		}
	}
	return nil
}

// comparePair prints a row of ratios for each load.
func comparePair(ctx context.Context, a, b *trial, loads []load) error {
	rate := func(f figure) float64 { return f.opsPerSecond }
	memory := func(f figure) float64 { return f.residentMiB }
	for _, l := range loads {
		sides := []side{{a, l}, {b, l}}
		if direct := l; l.anyNode && a.o.baseline == "" {
			direct.anyNode = false
			sides = append(sides, side{a, direct})
		}
		got, err := alternate(ctx, sides, max(2, int(a.o.duration/turn)))
		if err != nil {
			return fmt.Errorf("%s: %w", l.name, err)
		}
		toDirect := ""
		if len(got) > 2 {
			toDirect = ratioOf(got[0], got[2], rate)
		}
		fmt.Printf("| %s | %s | %s | %s | %s |\n", l.name,
			ratioOf(got[0], got[1], rate), ratioOf(got[0], got[1], figure.serverMicros), ratioOf(got[0], got[1], memory), toDirect)
	}
	return nil
}

// side is one of the things that are compared.
type side struct {
	trial *trial
	load  load
}

// alternate runs the sides in turn, and returns the figures of each.
func alternate(ctx context.Context, sides []side, turns int) (got [][]figure, err error) {
	generators := make([]*generator, len(sides))
	for i, s := range sides {
		g, failed := s.trial.prepare(ctx, s.load)
		if failed != nil {
			return nil, failed
		}
		kept := &keptSessions{Driver: g.driver, clients: s.load.clients}
		defer func() { err = errors.Join(err, kept.close(), g.conn.Close()) }()
		g.driver, g.config.Duration = kept, turn
		if _, err := g.run(ctx); err != nil { // warms up
			return nil, err
		}
		generators[i], g.config.Warmup = g, turnWarmup
	}
	got = make([][]figure, len(sides))
	for range turns {
		for i, g := range generators {
			g.config.Seed++
			f, err := g.run(ctx)
			if err != nil {
				return nil, err
			}
			got[i] = append(got[i], f)
		}
	}
	return got, nil
}

// ratioOf returns the ratio of the sums of two series, and its standard error.
func ratioOf(a, b []figure, value func(figure) float64) string {
	var sumA, sumB, squares float64
	for i := range a {
		sumA, sumB = sumA+value(a[i]), sumB+value(b[i])
	}
	ratio, n := sumA/sumB, float64(len(a))
	for i := range a {
		residual := value(a[i]) - ratio*value(b[i])
		squares += residual * residual
	}
	return fmt.Sprintf("%.2f ± %.2f", ratio, math.Sqrt(squares*n/(n-1))/sumB)
}

// keptSessions is a driver that returns the same sessions in each run, so that they stay connected.
type keptSessions struct {
	bench.Driver
	clients, asked int
	all            []bench.Session
}

// Session implements bench.Driver.
func (k *keptSessions) Session(ctx context.Context) (bench.Session, error) {
	if len(k.all) < k.clients {
		s, err := k.Driver.Session(ctx)
		if err != nil {
			return nil, err
		}
		k.all = append(k.all, s)
	}
	k.asked++
	return keptSession{k.all[(k.asked-1)%k.clients]}, nil
}

func (k *keptSessions) close() (err error) {
	for _, s := range k.all {
		err = errors.Join(err, s.Close())
	}
	return err
}

type keptSession struct{ bench.Session }

func (keptSession) Close() error { return nil }
