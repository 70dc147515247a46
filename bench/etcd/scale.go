package main

import (
	"fmt"
	"runtime"
	"strings"
	"time"
)

// cluster is a size of Quorate to measure.
type cluster struct{ machines, shards int }

func (c cluster) String() string {
	return fmt.Sprintf("Quorate, %d machines, %d shards", c.machines, c.shards)
}

// scaleLines are Quorate's lines in the chart.
var scaleLines = []struct {
	name     string
	clusters []cluster
}{
	{"Quorate, 3 shards for each machine", []cluster{{3, 9}, {6, 18}, {12, 36}}},
	{"Quorate, 36 shards", []cluster{{3, 36}, {6, 36}, {12, 36}}},
}

const (
	machinesMax = 12 // of all clusters
	scaleEtcd   = "etcd 3.7, 3 machines"
)

// scaleLoads have several numbers of clients, because the best one depends on the machines.
func scaleLoads(clients ...int) (loads []load) {
	for _, n := range clients {
		for _, kind := range []string{"put", "get"} {
			loads = append(loads, load{name: fmt.Sprintf("%s, %d clients", kind, n), workload: workload(kind), clients: n, shared: true})
		}
	}
	return loads
}

// machineShare is the share of a core that a small machine has. The largest cluster leaves half of
// the processors to the clients.
func machineShare() float64 { return float64(runtime.NumCPU()) / 2 / machinesMax }

// scaleSuite measures clusters of equally small machines: processes that may each use the same share
// of a core. etcd is measured with three machines only, because it does not divide its data between
// machines.
func scaleSuite(o options) suite {
	s := suite{name: "scale", file: "scale.md", loads: scaleLoads(512, 2048), share: machineShare(), tables: scaleTables, chartFile: "scale.svg", chart: scaleChart}
	s.systems = []system{etcd(o, scaleEtcd, 1)}
	clusters := []cluster{{3, 9}, {3, 36}, {12, 36}}
	if !o.quick {
		clusters = []cluster{{3, 9}, {6, 18}, {3, 36}, {6, 36}, {12, 36}}
	}
	for _, c := range clusters {
		spec := quorateSpec{name: c.String(), machines: c.machines, shards: c.shards, args: []string{"--setting", "split_load=0"}}
		s.systems = append(s.systems, spec.system(o))
	}
	return s
}

// keyspacesSuite measures four programs that use etcd's API: each with a keyspace on twelve small
// machines, and all with one etcd on three.
func keyspacesSuite(o options) suite {
	const programs = 4
	spec := quorateSpec{name: "Quorate, 12 machines, 4 keyspaces", machines: machinesMax, shards: 1, keyspaces: programs}
	return suite{
		name: "keyspaces", file: "scale.md", loads: scaleLoads(512), share: machineShare(), tables: scaleTables,
		systems: []system{etcd(o, scaleEtcd, programs), spec.system(o)},
		warmup:  30 * time.Second, // the planner separates the busy replicas
	}
}

func scaleTables(res *results, o options) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s. Each machine is a process that may use %.1f %% of a core. In brackets: ratio to etcd.\n\n%s", o.conditions(), machineShare()*100, res.disturbance())
	res.table(&b, "operations per second", func(f figure) float64 { return f.opsPerSecond }, scaleEtcd, "%.0f")
	res.table(&b, "p50, milliseconds", func(f figure) float64 { return f.p50 / 1000 }, scaleEtcd, "%.0f")
	res.table(&b, "cores that the servers used", func(f figure) float64 { return f.cores }, "", "%.2f")
	res.failures(&b)
	return b.String()
}

// scaleChart draws the rates against the number of machines, with the best number of clients for
// each cluster. etcd's line is dashed beyond the point that was measured.
func scaleChart(res *results) string {
	const top, bottom, left, width = 60, 260, 40, 280
	var b strings.Builder
	text := func(x, y int, anchor, format string, args ...any) {
		fmt.Fprintf(&b, `<text x="%d" y="%d" text-anchor="%s">%s</text>`+"\n", x, y, anchor, fmt.Sprintf(format, args...))
	}
	for i, name := range []string{scaleLines[0].name, scaleLines[1].name, "etcd 3.7 on 3 machines"} {
		x := left + i*chartWidth/3
		fmt.Fprintf(&b, `<rect x="%d" y="12" width="10" height="10" fill="%s"/>`, x, chartColours[i])
		text(x+14, 21, "start", "%s", name)
	}
	for panel, kind := range []string{"put", "get"} {
		best := func(system string) (rate float64) {
			for _, l := range res.loads {
				if l.workload.Name == kind {
					rate = max(rate, res.rate(system, l.name))
				}
			}
			return rate
		}
		most := 1.0
		for _, s := range res.systems {
			most = max(most, best(s))
		}
		x := func(machines int) int { return left + panel*chartWidth/2 + machines*width/machinesMax }
		y := func(rate float64) int { return bottom - int(rate/most*(bottom-top)) }
		point := func(machines int, rate float64, colour string) {
			fmt.Fprintf(&b, `<circle cx="%d" cy="%d" r="3" fill="%s"/>`, x(machines), y(rate), colour)
		}
		text(x(0), top-16, "start", "%ss a second", kind)
		text(x(machinesMax), bottom+30, "end", "machines")
		fmt.Fprintf(&b, `<path d="M%d %dV%dH%d" fill="none" stroke="#999"/>`+"\n", x(0), top, bottom, x(machinesMax))
		for i, line := range scaleLines {
			var points []string
			for _, c := range line.clusters {
				rate := best(c.String())
				if rate == 0 { // not measured
					continue
				}
				point(c.machines, rate, chartColours[i])
				if i == 0 {
					text(x(c.machines), y(rate)-8, "middle", "%.0f", rate)
				} else if c.machines < machinesMax { // where both lines meet
					text(x(c.machines), y(rate)+16, "middle", "%.0f", rate)
				}
				points = append(points, fmt.Sprintf("%d,%d", x(c.machines), y(rate)))
			}
			fmt.Fprintf(&b, `<polyline points="%s" fill="none" stroke="%s" stroke-width="2"/>`+"\n", strings.Join(points, " "), chartColours[i])
		}
		for _, c := range scaleLines[0].clusters {
			text(x(c.machines), bottom+16, "middle", "%d", c.machines)
		}
		rate := best(scaleEtcd)
		point(nodes, rate, chartColours[2])
		text(x(machinesMax), y(rate)-6, "end", "%.0f", rate)
		fmt.Fprintf(&b, `<path d="M%d %dH%d" stroke="%s" stroke-dasharray="4 4"/>`+"\n", x(nodes), y(rate), x(machinesMax), chartColours[2])
	}
	return svg("Operations per second by number of machines", bottom+40, b.String())
}
