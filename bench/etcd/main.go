package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Args[1:])
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "bench-compare:", err)
		os.Exit(1)
	}
}

// options are the command line.
type options struct {
	quorate  string
	baseline string
	etcd     string
	rounds   int
	duration time.Duration
	warmup   time.Duration
	keys     uint64
	port     int
	root     string
	profiles string
	suites   string
	only     string
	load     string
	quick    bool
	watches  bool
	idle     bool
	paired   bool
}

func parseOptions(args []string) (options, error) {
	var o options
	f := flag.NewFlagSet("bench-compare", flag.ContinueOnError)
	f.StringVar(&o.quorate, "quorate", "bin/quorate", "Quorate's binary")
	f.StringVar(&o.baseline, "baseline", "", "another binary of Quorate, to measure beside it")
	f.StringVar(&o.etcd, "etcd", "bin/etcd-3.7", "etcd 3.7's binary")
	f.IntVar(&o.rounds, "rounds", 3, "how often everything is measured")
	f.DurationVar(&o.duration, "duration", 6*time.Second, "of one measurement")
	f.DurationVar(&o.warmup, "warmup", 2*time.Second, "before each measurement")
	f.Uint64Var(&o.keys, "keys", 10000, "how many keys there are")
	f.IntVar(&o.port, "port", 21000, "the lowest port to listen on")
	f.StringVar(&o.root, "write", "", "the repository whose results and charts are replaced; empty = print only")
	f.StringVar(&o.profiles, "profiles", "", "folder for CPU profiles of Quorate's nodes")
	f.StringVar(&o.suites, "suites", "small,large,port", "what to measure: small, large, port, growth, scale, keyspaces, overload, floods")
	f.StringVar(&o.only, "only", "", "only systems whose name matches this regular expression")
	f.StringVar(&o.load, "load", "", "only loads whose name matches this regular expression")
	f.BoolVar(&o.quick, "quick", false, "one short round, with fewer loads and sizes of clusters")
	f.BoolVar(&o.watches, "watches", false, "measure watches of all keys instead")
	f.BoolVar(&o.idle, "idle", false, "measure nodes without requests instead")
	f.BoolVar(&o.paired, "paired", false, "print only ratios to -baseline, or else to etcd, from many short turns of both")
	if err := f.Parse(args); err != nil {
		return o, err
	}
	if o.quick {
		o.rounds, o.duration, o.warmup = 1, 2*time.Second, 700*time.Millisecond
		_ = f.Parse(args) // flags that are given win; they were parsed before
	}
	if f.NArg() > 0 {
		return o, fmt.Errorf("unexpected argument %q", f.Arg(0))
	}
	_, errOnly := regexp.Compile(o.only)
	_, errLoad := regexp.Compile(o.load)
	return o, errors.Join(errOnly, errLoad)
}

func run(ctx context.Context, args []string) error {
	o, err := parseOptions(args)
	switch {
	case err != nil:
		return err
	case o.watches:
		return measureWatches(ctx, o)
	case o.idle:
		return measureIdle(ctx, o)
	}
	if o.root != "" && (o.only != "" || o.load != "") {
		fmt.Fprintln(os.Stderr, "with -only or -load, the results are printed and not written")
		o.root = ""
	}
	var chosen []suite
	all := suites(o)
	for name := range strings.SplitSeq(o.suites, ",") {
		i := slices.IndexFunc(all, func(s suite) bool { return s.name == name })
		if i < 0 {
			return fmt.Errorf("-suites: there is no suite %q", name)
		}
		chosen = append(chosen, all[i])
	}
	if o.paired {
		return measurePaired(ctx, o, chosen)
	}
	// A suite that fails is not written, and does not keep the others from running.
	var errs []error
	for _, s := range chosen {
		o := o
		if s.share > 0 { // small machines take long to answer all clients once
			o.warmup, o.duration = max(2*o.warmup, s.warmup), o.duration*3/2
		}
		res, err := s.measure(ctx, o)
		fmt.Println(s.tables(res, o))
		if err == nil && o.root != "" {
			err = s.write(res.withoutBaseline(), o)
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("suite %s: %w", s.name, err))
		}
		if ctx.Err() != nil {
			break
		}
	}
	return errors.Join(errs...)
}
