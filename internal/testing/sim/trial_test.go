package sim

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/cryptotest"
	"time"
)

// trial is one simulation: a test with a seed.
type trial struct {
	*testing.T
	seed  uint64
	trace *os.File // receives the schedule and the nodes' logs
}

// traceVariable tells a child process where to write its trace.
const traceVariable = "QUORATE_SIM_CHILD_TRACE"

var (
	// replays reports whether the runtime has the overlay of internal/testing/replay.
	replays = strings.HasSuffix(runtime.Version(), " replay")
	isChild = os.Getenv(traceVariable) != ""
)

// parallel is t.Parallel, except in a child process, which runs one trial.
func parallel(t *testing.T) {
	if !isChild {
		t.Parallel()
	}
}

func envInt(t *testing.T, name string, fallback int) int {
	t.Helper()
	text := os.Getenv(name)
	if text == "" {
		return fallback
	}
	n, err := strconv.Atoi(text)
	if err != nil || n < 1 {
		t.Fatalf("%s=%q: want a positive number", name, text)
	}
	return n
}

// simulate runs f with a number of seeds, as parallel subtests. QUORATE_SIM_FIRST sets the first seed,
// and QUORATE_SIM_SEEDS their number. If the runtime replays, each trial has a process of its own.
func simulate(t *testing.T, seeds int, f func(trial)) {
	parallel(t)
	test, first := t.Name(), envInt(t, "QUORATE_SIM_FIRST", 1)
	for seed := first; seed < first+envInt(t, "QUORATE_SIM_SEEDS", seeds); seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			parallel(t)
			if isChild {
				cryptotest.SetGlobalRandom(t, uint64(seed))
				runHere(t, seed, os.Getenv(traceVariable), f)
				return
			}
			path := tracePath(t)
			defer func() {
				if t.Failed() {
					t.Logf("%s\n%s", againCommand(test, seed), lastLines(readTrace(t, path)))
				}
			}()
			if replays {
				runInChild(t, test, seed, path)
			} else {
				runHere(t, seed, path, f)
			}
		})
	}
}

// tracePath returns the file for a test's trace. It outlasts the test if QUORATE_SIM_LOGS names a folder.
func tracePath(t *testing.T) string {
	dir := os.Getenv("QUORATE_SIM_LOGS")
	if dir == "" {
		dir = t.TempDir()
	}
	return filepath.Join(dir, strings.ReplaceAll(t.Name(), "/", "-")+".log")
}

func runHere(t *testing.T, seed int, path string, f func(trial)) {
	trace, err := os.Create(path)
	if err != nil {
		t.Fatal(err)
	}
	defer trace.Close()
	f(trial{t, uint64(seed), trace})
}

// runInChild runs a trial in a new process. With QUORATE_SIM_TWICE it does so twice, and the traces
// must be equal.
func runInChild(t *testing.T, test string, seed int, path string) {
	output, err := child(t, test, seed, path)
	trace := readTrace(t, path)
	t.Logf("%strace: %d lines, %.6x", output, bytes.Count(trace, []byte("\n")), sha256.Sum256(trace))
	if err != nil {
		t.Error(err)
	}
	if os.Getenv("QUORATE_SIM_TWICE") == "" {
		return
	}
	// Other addresses, another number of collections and other times must change nothing.
	_, _ = child(t, test, seed, path+".again", "QUORATE_REPLAY_HEAP=small", "QUORATE_PADDING="+strings.Repeat("x", 5000))
	if difference := firstDifference(trace, readTrace(t, path+".again")); difference != "" {
		t.Error("the same seed gave another run: " + difference)
	}
}

// framing matches what the package testing prints around the messages of a test.
var framing = regexp.MustCompile(`(?m)^\s*(=== \w+ .*|--- \w+: .*|PASS|FAIL)\n`)

// child runs one seed of a test in a new process, and returns its messages.
func child(t *testing.T, test string, seed int, trace string, env ...string) (string, error) {
	timeout := time.Duration(0)
	if deadline, ok := t.Deadline(); ok {
		timeout = time.Until(deadline) * 9 / 10 // so that the child prints its stacks first
	}
	pattern := "^" + strings.ReplaceAll(regexp.QuoteMeta(test), "/", "$/^") + "$"
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.v", "-test.run="+pattern,
		fmt.Sprint("-test.timeout=", timeout), fmt.Sprint("-test.short=", testing.Short()))
	cmd.Env = slices.Concat(os.Environ(), env, []string{traceVariable + "=" + trace, fmt.Sprint("QUORATE_SIM_FIRST=", seed), "QUORATE_SIM_SEEDS=1"})
	if replays {
		cmd.Env = append(cmd.Env, fmt.Sprint("QUORATE_REPLAY_SEED=", seed), "GOMAXPROCS=1", "GOGC=off", "GOMEMLIMIT=off")
	}
	output, err := cmd.CombinedOutput()
	return framing.ReplaceAllString(string(output), ""), err
}

// againCommand returns the command that repeats a trial.
func againCommand(test string, seed int) string {
	command := fmt.Sprintf("again: make replay TEST=%s SEED=%d", test, seed)
	for _, name := range []string{"QUORATE_SIM_OPS", "QUORATE_SIM_CHANGE", "QUORATE_PLANTED"} {
		if value := os.Getenv(name); value != "" {
			command += " " + name + "=" + value
		}
	}
	if !replays || testing.Short() {
		command += "\nThat gives a similar run, not this one, because this one had Go's own scheduler or -short."
	}
	return command
}
