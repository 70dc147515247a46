package plan

import (
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/metapb"
)

// selfReported adds the problems that nodes report of themselves.
func (f *findings) selfReported() {
	hot := map[uint64]bool{} // each replica that serves reads of a hot key reports it
	for _, n := range f.nodes {
		if !f.in.alive(kv.NodeID(n.node.Id)) {
			continue
		}
		for _, reported := range f.in.Health[kv.NodeID(n.node.Id)].Report.GetProblems() {
			if reported.Code == "hot-key" {
				if hot[reported.Shard] {
					continue
				}
				hot[reported.Shard] = true
			}
			p := proto.CloneOf(reported)
			if p.Node = n.node.Id; !strings.Contains(p.Summary, "node "+n.node.Name) {
				p.Summary = "node " + n.node.Name + ": " + p.Summary
			}
			f.add(kv.Severity(p.Severity), p)
		}
	}
}

// restartingFor returns for how long a node has kept restarting, zero if it does not.
func (h Health) restartingFor() time.Duration {
	return time.Duration(h.Report.GetRestartingMs()) * time.Millisecond
}

// restartGrace returns how long a node may keep restarting before it counts as dead for good.
func (v *clusterView) restartGrace() time.Duration {
	return max(time.Duration(v.cfg.DeadGrace), time.Minute)
}

// restartingNodes reports nodes that fail again soon after each start. Their reports would
// otherwise make them look alive.
func (f *findings) restartingNodes() {
	for _, n := range f.nodes {
		health := f.in.Health[kv.NodeID(n.node.Id)]
		took := health.restartingFor()
		if took == 0 || health.SilentFor >= time.Minute {
			continue
		}
		p := &metapb.Problem{Code: "node-restarting", Node: n.node.Id, SinceMs: f.in.Now.Add(-took).UnixMilli(),
			Summary: fmt.Sprintf("node %s has kept restarting for %s", n.node.Name, took.Round(time.Second)),
			Help:    "see its log, and whether it is killed for lack of memory"}
		if left := f.restartGrace() - took; left > 0 && f.staying() > f.cfg.ReplicationFactor {
			p.Help += fmt.Sprintf("; in %s its replicas are rebuilt on other nodes", left.Round(time.Second))
		}
		f.add(kv.SeverityWarning, p)
	}
}
