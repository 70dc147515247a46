package sim

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"regexp"
	"runtime"
	"runtime/debug"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// inBubble calls run on virtual time, with a configuration that writes the trial's trace.
func (t trial) inBubble(config Config, run func(Config) *Result) (result *Result) {
	t.Helper()
	logs := slog.NewTextHandler(t.trace, &slog.HandlerOptions{Level: slog.LevelDebug, ReplaceAttr: exactTime})
	config.Logger, config.Trace = slog.New(logs), t.trace
	onVirtualTime(t.T, func() {
		result = run(config)
		// Each choice of the scheduler draws from this sequence, so the number stands for all of them.
		fmt.Fprintf(t.trace, "%s\nthe next random number: %d\n", result.summary(), rand.Uint64())
	})
	if replays {
		debug.SetGCPercent(100) // the checks need the collector
	}
	if result == nil {
		t.Fatal("the run did not finish")
	}
	return result
}

// exactTime writes the time of a log line as the schedule does, in seconds since the bubble began.
func exactTime(_ []string, a slog.Attr) slog.Attr {
	if a.Key == slog.TimeKey && a.Value.Kind() == slog.KindTime {
		return slog.String(a.Key, fmt.Sprintf("%.6fs", a.Value.Time().Sub(time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)).Seconds()))
	}
	return a
}

// onVirtualTime runs f in a bubble. Every goroutine must end with it, except those that the Raft
// library is known to leak.
func onVirtualTime(t *testing.T, f func()) {
	t.Helper()
	var seconds atomic.Int64 // of virtual time
	done := make(chan struct{})
	defer close(done)
	go watchBubble(t.Name(), &seconds, done)
	var bubble string
	defer func() {
		problem := recover()
		if problem == nil {
			return
		}
		left := goroutinesOf(bubble)
		for _, g := range left {
			if !leakOfLibrary(g) {
				t.Errorf("%v; the first:\n%s", problem, g)
				return
			}
		}
		t.Logf("%d goroutines of stuck leadership transfers are left behind by the Raft library", len(left))
	}()
	synctest.Test(t, func(*testing.T) {
		bubble = bubbleName()
		ctx, cancel := context.WithCancel(context.Background())
		defer cancel()
		go countSeconds(ctx, &seconds)
		f()
	})
}

// A bubble's clock stands still while any of its goroutines waits for a mutex. If the
// mutex's holder waits for the clock, the test hangs forever.
const (
	hangsAfter    = 5 * time.Minute // of real time in which no virtual second passes
	virtualAtMost = 24 * 60 * 60    // seconds; a longer run is stuck
)

// countSeconds counts the seconds of a bubble's clock.
func countSeconds(ctx context.Context, seconds *atomic.Int64) {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			seconds.Add(1)
		case <-ctx.Done():
			return
		}
	}
}

// watchBubble runs outside of a bubble. If the bubble's clock stands still, it ends the process
// and prints the relevant stacks.
func watchBubble(test string, seconds *atomic.Int64, done <-chan struct{}) {
	tick := time.NewTicker(hangsAfter)
	defer tick.Stop()
	for before := int64(-1); ; {
		select {
		case <-done:
			return
		case <-tick.C:
		}
		now := seconds.Load()
		if now != before && now < virtualAtMost {
			before = now
			continue
		}
		var awake, asleep []string
		for _, g := range goroutinesOf("synctest bubble") {
			switch head, _, _ := strings.Cut(g, "\n"); {
			case !strings.Contains(head, "(durable)"):
				awake = append(awake, g)
			case strings.Contains(head, "sleep"):
				asleep = append(asleep, g)
			}
		}
		panic(fmt.Sprintf("%s hangs: its clock has stood at second %d for %s. These goroutines hold it up:\n\n%s\n\nThese wait for the clock:\n\n%s",
			test, now, hangsAfter, strings.Join(awake, "\n\n"), strings.Join(asleep, "\n\n")))
	}
}

// leakOfLibrary recognises a leadership transfer that waits for a replication which
// has ended (hashicorp/raft #696): the library has no way to stop it.
func leakOfLibrary(goroutine string) bool {
	return strings.Contains(goroutine, "raft.(*Raft).leadershipTransfer(") || strings.Contains(goroutine, "raft.(*Raft).leaderLoop.func2()")
}

var bubblePattern = regexp.MustCompile(`synctest bubble \d+\]`)

// bubbleName returns the name of the caller's bubble in stack traces.
func bubbleName() string {
	buf := make([]byte, 4096)
	return bubblePattern.FindString(string(buf[:runtime.Stack(buf, false)]))
}

// goroutinesOf returns the traces of a bubble's goroutines.
func goroutinesOf(bubble string) []string {
	buf := make([]byte, 64<<20)
	var out []string
	for _, g := range strings.Split(string(buf[:runtime.Stack(buf, true)]), "\n\n") {
		if head, _, _ := strings.Cut(g, "\n"); strings.Contains(head, bubble) {
			out = append(out, g)
		}
	}
	return out
}

// report fails the trial if it has violations.
func (t trial) report(result *Result, wrong []string) {
	t.Helper()
	if len(wrong) > 0 {
		t.Error(result.report(wrong))
	}
}
