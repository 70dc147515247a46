package placement

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/quorate-db/quorate/internal/task"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/placement/internal/lag"
	"github.com/quorate-db/quorate/placement/meta"
	"github.com/quorate-db/quorate/placement/metapb"
	"github.com/quorate-db/quorate/placement/plan"
)

const (
	// stopWait bounds the wait for fresh reports, apart from round trips: every node sends three in that time.
	stopWait = plan.ReportEvery * 7 / 2
	stopPoll = plan.ReportEvery / 3
	// stopShardsNamed is how many shards a refusal lists.
	stopShardsNamed = 8
)

// cannotServe are the problems of a replica that keep it from voting or from storing entries.
var cannotServe = []string{"replica-damaged", "log-cut-short", "writes-stuck", kv.ProblemNoRoom}

// OKToStop returns nil if every shard keeps a working majority without the node. Otherwise the error is
// kv.CodeConflict with the reason, or kv.CodeUnavailable if the meta shard has no leader.
//
// A node counts only if it has reported since the call began. One that was stopped a moment ago is
// still alive for the meta leader.
func (c *Control) OKToStop(ctx context.Context, node kv.NodeID) error {
	var check stopCheck
	verdict := error(kv.Errorf(kv.CodeUnavailable, kv.OutcomeNone,
		"cannot tell whether stopping is safe: this node reaches no leader of the meta shard; see 'quorate problems'"))
	unknown := verdict
	wait := stopWait + 4*farthest(c.agent.peers)
	for began := time.Now(); time.Since(began) < wait; {
		if summary := c.views.current(ctx); summary == nil {
			verdict = unknown
		} else if check.before == nil {
			check = stopCheck{node: node, before: healthByNode(summary), first: map[kv.NodeID]*metapb.NodeHealth{}}
		} else {
			status, _ := c.agent.meta.Status()
			check.state, check.metaMembers, check.now = c.fresh(ctx), status.Members, healthByNode(summary)
			allReported := check.noteFirstReports()
			verdict = check.verdict()
			if verdict == nil && (allReported || time.Since(began) >= wait/2) { // a leader's report may still show a lag
				return nil
			}
		}
		if !task.Pause(ctx, stopPoll) {
			return verdict
		}
	}
	if kv.CodeOf(verdict) == kv.CodeConflict && !check.now[node].GetAlive() && !check.reported(node) {
		return nil // it is down already, and a restart may be the cure
	}
	return verdict
}

func healthByNode(summary *metapb.Summary) map[kv.NodeID]*metapb.NodeHealth {
	out := make(map[kv.NodeID]*metapb.NodeHealth, len(summary.Nodes))
	for _, h := range summary.Nodes {
		out[kv.NodeID(h.Node)] = h
	}
	return out
}

// stopCheck decides whether a node may stop, from the reports when the question was asked and from later ones.
type stopCheck struct {
	node        kv.NodeID
	state       *meta.State
	metaMembers []kv.Member
	before, now map[kv.NodeID]*metapb.NodeHealth
	first       map[kv.NodeID]*metapb.NodeHealth // after the question
}

// noteFirstReports fills first, and reports whether it has all nodes that are alive.
func (c *stopCheck) noteFirstReports() (complete bool) {
	complete = true
	for node, h := range c.now {
		switch {
		case c.first[node] != nil:
		case c.reported(node):
			c.first[node] = h
		case h.Alive:
			complete = false
		}
	}
	return complete
}

// leaderIn returns the report of the voter that leads in the latest term, nil if none does.
func leaderIn(health map[kv.NodeID]*metapb.NodeHealth, voters []kv.ServerID) (leader *metapb.ReplicaReport) {
	for _, v := range voters {
		h := health[v.Node]
		if r := replicaIn(h, v.Shard); h.GetAlive() && r.GetLeaderReady() && r.Term >= leader.GetTerm() {
			leader = r
		}
	}
	return leader
}

// needed returns the entry up to which a voter must have the log: what was committed when the question was asked.
// The reports of that time may miss a burst of writes, which the voter then lacks in its leader's next report.
func (c *stopCheck) needed(v kv.ServerID, voters []kv.ServerID) (index uint64) {
	for _, other := range voters {
		index = max(index, replicaIn(c.before[other.Node], v.Shard).GetCommitIndex())
	}
	leader := leaderIn(c.first, voters)
	if behind, measured := lag.Of(leader, v.Node); behind > 0 || !measured {
		index = max(index, leader.GetCommitIndex())
	}
	return index
}

func (c *stopCheck) verdict() error {
	if c.state.Node(c.node) == nil || len(c.metaMembers) == 0 {
		return kv.Errorf(kv.CodeUnavailable, kv.OutcomeNone, "cannot tell whether stopping is safe: this node does not follow the meta shard yet")
	}
	var shards []string
	reasons := map[string]bool{}
	look := func(shard kv.ShardID, name string, voters []kv.ServerID) {
		if why := c.shortfall(shard, voters); why != nil {
			shards = append(shards, name)
			for _, text := range why {
				reasons[text] = true
			}
		}
	}
	var voters []kv.ServerID
	for _, m := range c.metaMembers {
		if m.Voter {
			voters = append(voters, m.ID)
		}
	}
	look(kv.MetaShard, "meta", voters)
	for _, s := range c.state.Shards() {
		shard := kv.ShardID(s.Current.Shard)
		look(shard, shard.String(), c.voters(s.Current))
	}
	if shards == nil {
		return nil
	}
	count := len(shards)
	if count > stopShardsNamed {
		shards = append(shards[:stopShardsNamed], "…")
	}
	return kv.Errorf(kv.CodeConflict, kv.OutcomeNone, "stopping node %s is not safe: %d of %d shards would have no majority (%s): %s",
		c.state.NodeName(uint64(c.node)), count, len(c.state.Shards())+1, strings.Join(shards, ", "),
		strings.Join(slices.Sorted(maps.Keys(reasons)), "; "))
}

// voters returns the voters of a data shard. Its leader knows of a change before the meta shard does.
func (c *stopCheck) voters(d *kvpb.ShardDescriptor) []kv.ServerID {
	shard, replicas := kv.ShardID(d.Shard), d.Replicas
	for _, r := range d.Replicas {
		if h := c.now[kv.NodeID(r.Node)]; h.GetAlive() {
			if led := replicaIn(h, shard).GetLeads(); led != nil {
				replicas = led.Shard.GetReplicas()
			}
		}
	}
	var out []kv.ServerID
	for _, r := range replicas {
		if r.Role == kvpb.ReplicaRole_ROLE_VOTER {
			out = append(out, kv.ServerID{Node: kv.NodeID(r.Node), Shard: shard, Incarnation: r.Incarnation})
		}
	}
	return out
}

// shortfall returns why a shard has no majority without the node, nil if it has one or the node has no vote in it.
func (c *stopCheck) shortfall(shard kv.ShardID, voters []kv.ServerID) []string {
	others := slices.DeleteFunc(slices.Clone(voters), func(v kv.ServerID) bool { return v.Node == c.node })
	switch majority := len(voters)/2 + 1; {
	case len(others) == len(voters):
		return nil
	case len(others) < majority:
		return []string{"a shard needs at least three voters to do without one"}
	default:
		var why []string
		for _, v := range others {
			if flaw := c.whyUnreliable(v, voters); flaw != "" {
				why = append(why, "node "+c.state.NodeName(uint64(v.Node))+" "+flaw)
			}
		}
		if len(others)-len(why) >= majority {
			return nil
		}
		return why
	}
}

// whyUnreliable returns why a voter cannot be counted on, "" if it can.
func (c *stopCheck) whyUnreliable(v kv.ServerID, voters []kv.ServerID) string {
	behind, _ := lag.Of(leaderIn(c.now, voters), v.Node)
	h := c.now[v.Node]
	r := replicaIn(h, v.Shard)
	switch {
	case !c.reported(v.Node):
		return "does not report"
	case !h.Alive:
		return "has only just come back"
	case h.Report.GetDisk().GetFull():
		return "has a full disk"
	case r.GetFailure() != "":
		return "has a replica that has stopped"
	case slices.Contains(cannotServe, r.GetProblem().GetCode()):
		return "has a replica with the problem " + r.Problem.Code
	case behind > kv.ReplicaLagMax:
		return "has not caught up: it lags by more than " + kv.ReplicaLagMax.String()
	case r == nil || r.Incarnation != v.Incarnation || r.Leader == 0 || r.Received > 0,
		max(r.CommitIndex, r.AppliedIndex) < c.needed(v, voters):
		return "has not caught up"
	}
	for _, other := range voters { // the node that is to stop may be the one that relays
		if other.Node != c.node && slices.Contains(h.Report.GetBrokenLinks(), uint64(other.Node)) {
			return fmt.Sprintf("reaches node %s only through other nodes", c.state.NodeName(uint64(other.Node)))
		}
	}
	return ""
}

// reported reports whether a node has sent a report since the question was asked.
func (c *stopCheck) reported(node kv.NodeID) bool {
	seen := c.now[node].GetLastSeenMs()
	return seen != 0 && seen != c.before[node].GetLastSeenMs()
}

// replicaIn returns what a node has reported of its replica of a shard, nil if it has none.
func replicaIn(h *metapb.NodeHealth, shard kv.ShardID) *metapb.ReplicaReport {
	replicas := h.GetReport().GetReplicas()
	i, found := slices.BinarySearchFunc(replicas, uint64(shard), func(r *metapb.ReplicaReport, id uint64) int { return cmp.Compare(r.Shard, id) })
	if !found {
		return nil
	}
	return replicas[i]
}
