package plan

import (
	"fmt"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/placement/metapb"
)

// Shares of a node's capacity.
const (
	// From warmShare on, work counts for more than the numbers of replicas and leaders.
	warmShare = 0.5
	// From busyShare on, the planner looks for a better layout.
	busyShare = 0.7
	// Below roomShare, a node can take more.
	roomShare = 0.85
	// From fullShare on, a node limits what clients get, so their real demand is unknown.
	fullShare = 0.9
)

const (
	// explainedMin is the least work for each second of CPU time. A node with less is busy with something
	// other than its replicas, and no split would help.
	explainedMin = 0.02
	// slightShare is the part of a node's work below which a replica counts as having none.
	slightShare = 0.002
)

// cpuView is a node's processors as this round sees them. It is zero if the node does not measure.
type cpuView struct {
	cores     float64
	used      float64 // share of cores
	saturated bool
	reported  float64 // the work of its replicas
	work      float64 // the same after the changes that are under way or planned
}

// shardWork is what a shard causes; see metapb.ReplicaReport.Work.
type shardWork struct {
	each    float64   // at each replica
	lead    float64   // at the leader, in addition
	carrier *nodeView // that lead is counted at
	needed  bool      // it was busy within the last day
}

// workView sums up the active nodes that measure.
type workView struct {
	nodes    int
	mean     float64 // work for each core
	overhead float64 // cores in use for each unit of work
}

// viewWork reads the measurements. Changes under way have been counted.
func viewWork(v *clusterView) (all workView) {
	var cores, used, work float64
	for _, n := range v.nodes {
		report := v.in.Health[kv.NodeID(n.node.Id)].Report
		if !n.alive || report.GetCpu().GetCapacity() <= 0 {
			continue
		}
		n.cpu = cpuView{cores: report.Cpu.Capacity, used: report.Cpu.Used / report.Cpu.Capacity, saturated: report.Cpu.Saturated}
		for _, r := range report.Replicas {
			n.cpu.reported += float64(r.Work)
		}
		if n.node.State == metapb.NodeState_NODE_ACTIVE {
			all.nodes++
			cores, used, work = cores+n.cpu.cores, used+n.cpu.utilization()*n.cpu.cores, work+n.cpu.reported
		}
	}
	if all.nodes == 0 {
		return all
	}
	if work > 0 {
		all.mean, all.overhead = work/cores, used/work
	}
	for i := range v.shards {
		s := &v.shards[i]
		s.work = workOf(v.in, s)
		for _, n := range s.nodes {
			n.cpu.work += s.work.each
		}
		s.leadAt(s.leader)
	}
	return all
}

func workOf(in *Input, s *shardView) (w shardWork) {
	var leader, followers, count float64
	for _, r := range s.record.Current.Replicas {
		node := kv.NodeID(r.Node)
		report := in.replicaReport(node, s.id)
		w.needed = w.needed || report.GetNeeded()
		switch {
		case report == nil || !in.alive(node) || r.Role != kvpb.ReplicaRole_ROLE_VOTER:
		case node == in.Leads[s.id].Node:
			leader = float64(report.Work)
		default:
			followers += float64(report.Work)
			count++
		}
	}
	w.each = followers / max(count, 1)
	w.lead = max(leader-w.each, 0)
	return w
}

// leadAt counts the work of a shard's leader at a node, or nowhere.
func (s *shardView) leadAt(n *nodeView) {
	if s.work.carrier != nil {
		s.work.carrier.cpu.work -= s.work.lead
	}
	if n != nil {
		n.cpu.work += s.work.lead
	}
	s.work.carrier = n
}

// workAt returns the work of a shard's replica on a node.
func (s *shardView) workAt(n *nodeView) float64 {
	if n == s.work.carrier {
		return s.work.each + s.work.lead
	}
	return s.work.each
}

// keepsRange reports whether a shard is too busy to merge, or was at the last peak. The past does not
// count where nodes have too many replicas.
func (s *shardView) keepsRange(crowded bool) bool {
	if !s.work.needed || !crowded || s.leader == nil {
		return s.work.needed
	}
	return s.leader.cpu.utilization() >= warmShare && s.workAt(s.leader) > s.leader.cpu.work/replicasMany
}

// utilization returns the share of the node's capacity that requests use. A node whose requests queue for
// a disk, or for processors that it shares with other programs, is fully used.
func (c *cpuView) utilization() float64 {
	switch {
	case c.reported <= explainedMin*c.used*c.cores:
		return 0
	case c.saturated:
		return 1
	default:
		return c.used
	}
}

// tolerates reports whether a node may take work from another only to even out numbers or bytes. It may
// not if it would become busier than the other one was, and busy enough for the work to return (P15).
func (w *workView) tolerates(work float64, from, to *nodeView) bool {
	if from.cpu.cores == 0 || to.cpu.cores == 0 || work <= slightShare*to.cpu.work {
		return true
	}
	after := (to.cpu.work + work) / to.cpu.cores
	return after*w.overhead < warmShare || after <= w.mean || after < 0.9*from.cpu.work/from.cpu.cores
}

// toleratesMove is tolerates for a replica. Between peaks, a larger machine also keeps its larger part
// of the shards that the next one needs.
func (w *workView) toleratesMove(s *shardView, from, to *nodeView) bool {
	smaller := to.cpu.cores > 0 && to.cpu.cores < from.cpu.cores
	if s.work.needed && smaller && float64(to.replicas)/to.cpu.cores >= float64(from.replicas-1)/from.cpu.cores {
		return false
	}
	return w.tolerates(s.workAt(from), from, to)
}

// describeUse returns how busy a node is, in words.
func (n *nodeView) describeUse() string {
	text := fmt.Sprintf("node %s uses %.0f %% of %.3g cores", n.node.Name, 100*min(n.cpu.used, 1), n.cpu.cores)
	if n.cpu.saturated {
		text += " and queues requests"
	}
	return text
}

// histogram returns how a shard's work divides among its keys, nil if that is not known.
func (in *Input) histogram(s *shardView) []*metapb.LoadBucket {
	report := in.replicaReport(in.Leads[s.id].Node, s.id)
	if report.GetGeneration() != s.record.Current.Generation {
		return nil
	}
	return report.GetHistogram()
}

// splitsByWork reports whether measurements decide about splits by load. An operator's own split_load
// keeps its meaning, and without balancing there are no layouts.
func splitsByWork(v *clusterView) bool {
	return v.work.nodes > 0 && v.balancing() && v.cfg.SplitLoad == kv.DefaultClusterConfig().SplitLoad
}
