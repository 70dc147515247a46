package plan

import (
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/metapb"
)

// replicas adds the problems that nodes report of replicas that still run. A full disk concerns all
// replicas of a node, so equal problems are combined.
func (f *findings) replicas() {
	for _, node := range f.nodes {
		if !node.alive {
			continue // its last report is out of date
		}
		first, more := map[string]*metapb.Problem{}, map[string]int{}
		for _, r := range f.in.Health[kv.NodeID(node.node.Id)].Report.GetReplicas() {
			code := r.Problem.GetCode()
			if code == "writes-stuck" && !r.LeaderReady {
				continue // it waits for its disk, and another replica leads
			}
			if first[code] != nil {
				more[code]++
			} else if r.Problem != nil {
				first[code] = proto.Clone(r.Problem).(*metapb.Problem)
			}
		}
		for code, p := range first {
			who := fmt.Sprintf("the replica of shard %d on node %s", p.Shard, node.node.Name)
			if n := more[code]; n > 0 {
				who += fmt.Sprintf(" (and %d more there)", n)
			}
			p.Summary = who + ": " + p.Summary
			f.add(kv.Severity(p.Severity), p)
		}
	}
}
