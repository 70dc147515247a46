package main

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"
)

// figure is one measurement.
type figure struct {
	opsPerSecond float64
	p50, p99     float64 // microseconds
	failed       int64
	cores        float64 // that the three servers together used, warm-up included
	residentMiB  float64 // the three servers together
	otherCores   float64 // that other processes used meanwhile
	written      float64 // bytes that the servers wrote to disk for each byte of a copy of the values
}

// serverMicros is the processor time that the servers took for one operation.
func (f figure) serverMicros() float64 {
	if f.opsPerSecond == 0 {
		return 0
	}
	return f.cores / f.opsPerSecond * 1e6
}

// results holds the figures of all rounds by system and load.
type results struct {
	loads   []load
	systems []string
	byLoad  map[string]map[string][]figure // load, then system
	growths []growth                       // of the suite growth, by load
}

func newResults(loads []load) *results {
	return &results{loads: loads, byLoad: map[string]map[string][]figure{}}
}

func (r *results) add(system, load string, f figure) {
	if !slices.Contains(r.systems, system) {
		r.systems = append(r.systems, system)
	}
	if r.byLoad[load] == nil {
		r.byLoad[load] = map[string][]figure{}
	}
	r.byLoad[load][system] = append(r.byLoad[load][system], f)
}

// withoutBaseline returns the results that are published.
func (r *results) withoutBaseline() *results {
	rest := *r
	rest.systems = slices.DeleteFunc(slices.Clone(r.systems), func(s string) bool { return strings.HasPrefix(s, baselineName) })
	return &rest
}

func (r *results) median(system, load string, of func(figure) float64) float64 {
	var all []float64
	for _, f := range r.byLoad[load][system] {
		all = append(all, of(f))
	}
	if len(all) == 0 {
		return 0
	}
	slices.Sort(all)
	return (all[(len(all)-1)/2] + all[len(all)/2]) / 2
}

// conditions describes how the figures of a table were measured.
func (o options) conditions() string {
	rounds := "one round"
	if o.rounds > 1 {
		rounds = fmt.Sprintf("medians of %d rounds", o.rounds)
	}
	return fmt.Sprintf("Measured on %s, %d cores, %s; %s of %s after %s of warm-up; %d keys",
		time.Now().UTC().Format("2006-01-02"), runtime.NumCPU(), runtime.GOOS+"/"+runtime.GOARCH, rounds, o.duration, o.warmup, o.keys)
}

// markdown returns the tables of a comparison on the whole machine.
func (r *results) markdown(o options) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s. In brackets: ratio to %s.\n\n%s", o.conditions(), etcdName, r.disturbance())
	r.table(&b, "operations per second", func(f figure) float64 { return f.opsPerSecond }, etcdName, "%.0f")
	r.table(&b, "p50, microseconds", func(f figure) float64 { return f.p50 }, etcdName, "%.0f")
	r.table(&b, "p99, microseconds", func(f figure) float64 { return f.p99 }, etcdName, "%.0f")
	r.table(&b, "CPU time of the three servers, microseconds per operation", figure.serverMicros, etcdName, "%.0f")
	r.table(&b, "bytes written for each byte of a copy", func(f figure) float64 { return f.written }, "", "%.1f")
	r.table(&b, "resident memory of the three servers, MiB", func(f figure) float64 { return f.residentMiB }, etcdName, "%.0f")
	r.failures(&b)
	return b.String()
}

// disturbance returns a warning if other processes used much of the machine, otherwise "".
func (r *results) disturbance() string {
	var sum, n float64
	for _, bySystem := range r.byLoad {
		for _, figures := range bySystem {
			for _, f := range figures {
				sum, n = sum+f.otherCores, n+1
			}
		}
	}
	if n == 0 || sum/n < 0.25 { // the kernel's own threads take less
		return ""
	}
	return fmt.Sprintf("**The machine was busy:** other processes used %.1f cores on average. Rates and latencies are\n"+
		"unreliable. CPU times, bytes and memory are less affected.\n\n", sum/n)
}

// failures writes a table of the failed operations, or that there were none.
func (r *results) failures(b *strings.Builder) {
	before := b.Len()
	r.table(b, "failed operations", func(f figure) float64 { return float64(f.failed) }, "", "%.0f")
	if b.Len() == before {
		b.WriteString("No operation failed in a median round.\n\n")
	}
}

// table writes one figure of all systems. It leaves out the loads for which all are zero.
func (r *results) table(b *strings.Builder, title string, of func(figure) float64, baseline, format string) {
	loads := slices.DeleteFunc(slices.Clone(r.loads), func(l load) bool {
		return !slices.ContainsFunc(r.systems, func(s string) bool { return r.median(s, l.name, of) != 0 })
	})
	if len(loads) == 0 {
		return
	}
	fmt.Fprintf(b, "| %s | %s |\n|---|%s\n", title, strings.Join(r.systems, " | "), strings.Repeat("---|", len(r.systems)))
	for _, l := range loads {
		fmt.Fprintf(b, "| %s ", l.name)
		base := r.median(baseline, l.name, of)
		for _, s := range r.systems {
			if r.byLoad[l.name][s] == nil {
				b.WriteString("| ")
				continue
			}
			v := r.median(s, l.name, of)
			fmt.Fprintf(b, "| "+format, v)
			if base > 0 && s != baseline {
				fmt.Fprintf(b, " (%.2f)", v/base)
			}
			b.WriteByte(' ')
		}
		b.WriteString("|\n")
	}
	b.WriteByte('\n')
}

// replaceTable puts a suite's tables between its markers in a file.
func replaceTable(path, suite, table string) error {
	tableBegin, tableEnd := "<!-- "+suite+": begin -->\n", "<!-- "+suite+": end -->"
	old, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	head, rest, ok := bytes.Cut(old, []byte(tableBegin))
	_, tail, ok2 := bytes.Cut(rest, []byte(tableEnd))
	if !ok || !ok2 {
		return errors.New(path + " lacks the markers that the table goes between")
	}
	return os.WriteFile(path, slices.Concat(head, []byte(tableBegin+table+tableEnd), tail), 0o644)
}

func matches(name, pattern string) bool { return regexp.MustCompile(pattern).MatchString(name) }

// clockTicks is USER_HZ, which is 100 on every Linux that Go runs on.
const clockTicks = 100

// processorTime returns the total CPU time of processes, 0 without /proc.
func processorTime(pids []int) time.Duration {
	var ticks int
	for _, pid := range pids {
		data, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
		if err != nil {
			return 0
		}
		// The name in brackets may hold spaces; fields count from after it.
		fields := strings.Fields(string(data[bytes.LastIndexByte(data, ')')+1:]))
		user, _ := strconv.Atoi(fields[11])
		system, _ := strconv.Atoi(fields[12])
		ticks += user + system
	}
	return time.Duration(ticks) * time.Second / clockTicks
}

// residentMiB returns the total resident memory of processes, 0 without /proc.
func residentMiB(pids []int) float64 {
	var pages int
	for _, pid := range pids {
		data, err := os.ReadFile(fmt.Sprintf("/proc/%d/statm", pid))
		if err != nil {
			return 0
		}
		n, _ := strconv.Atoi(strings.Fields(string(data))[1])
		pages += n
	}
	return float64(pages*os.Getpagesize()) / (1 << 20)
}

// writtenBytes returns how much processes have written to disks, 0 without /proc.
func writtenBytes(pids []int) (total float64) {
	for _, pid := range pids {
		data, _ := os.ReadFile(fmt.Sprintf("/proc/%d/io", pid))
		if _, rest, ok := strings.Cut(string(data), "\nwrite_bytes:"); ok {
			n, _ := strconv.ParseFloat(strings.Fields(rest)[0], 64)
			total += n
		}
	}
	return total
}

// otherTime returns the CPU time of the machine without that of some processes and of this one.
func otherTime(pids []int) time.Duration {
	data, err := os.ReadFile("/proc/stat")
	if err != nil {
		return 0
	}
	var user, nice, system int
	_, _ = fmt.Sscanf(string(data), "cpu %d %d %d", &user, &nice, &system)
	return time.Duration(user+nice+system)*time.Second/clockTicks - processorTime(pids) - processorTime([]int{os.Getpid()})
}
