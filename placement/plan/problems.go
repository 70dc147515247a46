package plan

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/metapb"
)

const (
	problemsPerCode = 50 // more of a kind are summed up
	slowMove        = 10 * time.Minute
	slowSplit       = time.Minute
	// electionMax: requests wait for an election that takes no longer.
	electionMax = 3 * time.Second
	// clockOffMax is above what a report can take to arrive.
	clockOffMax = 5 * time.Second
)

// findings is one search for problems. A problem has one cause and one line: what
// follows from a dead node is counted in that node's problem.
type findings struct {
	*clusterView
	heard    bool // this leader has had the time to hear from every node
	list     []*metapb.Problem
	count    map[string]int
	suffered map[uint64]affectedShards // by dead node
}

// problemFinders has a function for each kind of problem, in the order in which they
// run. To report another kind, add a function.
var problemFinders = []func(*findings){
	(*findings).checkShards, // first: it counts what the others report
	(*findings).deadNodes,
	(*findings).unreachableNodes,
	(*findings).brokenLinks,
	(*findings).slowDisks,
	(*findings).restartingNodes,
	(*findings).selfReported,
	(*findings).indivisibleLoad, // after the overloads that it explains
	(*findings).clocks,
	(*findings).disks,
	(*findings).failedReplicas,
	(*findings).replicas,
	(*findings).laggingReplicas,
	(*findings).leavingNodes,
	(*findings).cluster,
	(*findings).rules,
	(*findings).changes,
	(*findings).backups,
}

// Problems returns what is wrong now, the worst first. It is pure.
func Problems(in *Input) []*metapb.Problem {
	f := &findings{clusterView: newClusterView(in), heard: in.Leading >= DeadAfter, count: map[string]int{}, suffered: map[uint64]affectedShards{}}
	for _, find := range problemFinders {
		find(f)
	}
	for code, n := range f.count {
		if n > problemsPerCode {
			f.list = append(f.list, &metapb.Problem{Code: code, Severity: string(kv.SeverityInfo), Help: "see the others",
				Summary: fmt.Sprintf("there are %d more problems of this kind", n-problemsPerCode)})
		}
	}
	rank := map[string]int{string(kv.SeverityCritical): 0, string(kv.SeverityWarning): 1, string(kv.SeverityInfo): 2}
	slices.SortStableFunc(f.list, func(x, y *metapb.Problem) int {
		return cmp.Or(cmp.Compare(rank[x.Severity], rank[y.Severity]), cmp.Compare(x.Code, y.Code), cmp.Compare(x.Shard, y.Shard), cmp.Compare(x.Node, y.Node))
	})
	return f.list
}

func (f *findings) add(severity kv.Severity, p *metapb.Problem) {
	p.Severity = string(severity)
	f.count[p.Code]++
	if f.count[p.Code] <= problemsPerCode {
		f.list = append(f.list, p)
	}
}

// deadNodes reports each dead node, with its effect on shards.
func (f *findings) deadNodes() {
	stay := f.staying()
	for _, n := range f.nodes {
		health := f.in.Health[kv.NodeID(n.node.Id)]
		if health.Liveness != Dead {
			continue
		}
		restart := "start it again"
		if n.full() { // it stopped because of that
			restart = "free space on its full disk, and it starts again by itself"
		}
		p := &metapb.Problem{Code: "node-dead", Node: n.node.Id, SinceMs: f.in.Now.Add(-health.SilentFor).UnixMilli(),
			Summary: fmt.Sprintf("node %s has not reported for %s", n.node.Name, health.SilentFor.Round(time.Second)),
			Help:    restart + "; if it is lost for good, remove it", Command: "quorate nodes remove " + n.node.Name}
		severity, suffered := kv.SeverityWarning, f.suffered[n.node.Id]
		if suffered.lost > 0 {
			severity = kv.SeverityCritical
			p.Summary += ": " + countOf(suffered.lost, "shard has", "shards have") + " no majority and cannot be written"
		} else if suffered.short > 0 {
			p.Summary += ": " + countOf(suffered.short, "shard lacks", "shards lack") + " a replica"
		}
		switch left := time.Duration(f.cfg.DeadGrace) - health.SilentFor; {
		case n.node.State == metapb.NodeState_NODE_REMOVING:
			p.Help, p.Command = "nothing: it is being removed", ""
		case suffered.hopeless > 0:
			p.Help = fmt.Sprintf("%s; if it is lost for good, see what is left of shard %d", restart, suffered.hopeless)
			p.Command = fmt.Sprint("quorate shards recover ", suffered.hopeless)
		case suffered.lost > 0:
			p.Help, p.Command = restart, ""
		case left > 0 && stay > f.cfg.ReplicationFactor:
			p.Help, p.Command = fmt.Sprintf("%s; in %s its replicas are rebuilt on other nodes", restart, left.Round(time.Second)), ""
		case suffered.short > 0 && f.alive() < f.cfg.ReplicationFactor:
			p.Help, p.Command = restart+", or add another node in its place", f.joinCommand()
		}
		f.add(severity, p)
	}
}

// countOf returns n with the words for one or for more: "1 shard has", "3 shards have".
func countOf(n int, one, more string) string {
	if n == 1 {
		return "1 " + one
	}
	return fmt.Sprint(n, " ", more)
}

// staying counts the nodes that may keep replicas.
func (f *findings) staying() (n int) {
	for _, node := range f.nodes {
		if node.stays() {
			n++
		}
	}
	return n
}

func (f *findings) alive() (n int) {
	for _, node := range f.nodes {
		if node.alive && node.stays() {
			n++
		}
	}
	return n
}

// joinCommand returns the command that starts another node.
func (f *findings) joinCommand() string {
	if self := f.in.State.Node(f.in.Self); self != nil {
		return "quorate serve --data-dir DIR --join " + self.PeerAddress
	}
	return ""
}

// unreachableNodes reports nodes that live, but cannot reach the meta shard's leader.
func (f *findings) unreachableNodes() {
	for _, n := range f.nodes {
		via := f.in.Health[kv.NodeID(n.node.Id)].Via
		if !n.alive || via == 0 || len(f.in.Health[kv.NodeID(n.node.Id)].Report.GetBrokenLinks()) > 0 { // see brokenLinks
			continue
		}
		self := f.in.State.NodeName(uint64(f.in.Self))
		f.add(kv.SeverityWarning, &metapb.Problem{Code: "node-unreachable", Node: n.node.Id,
			Summary: fmt.Sprintf("node %s runs, but cannot reach node %s; its reports come through node %s", n.node.Name, self, f.in.State.NodeName(uint64(via))),
			Help: fmt.Sprintf("check the network and the firewalls between %s (%s) and %s (%s)", n.node.Name, n.node.PeerAddress,
				self, f.in.State.Node(f.in.Self).GetPeerAddress())})
	}
}

// clocks reports the nodes whose clocks differ from most others'.
func (f *findings) clocks() {
	var ahead []time.Duration
	for _, n := range f.nodes {
		if n.alive {
			ahead = append(ahead, f.in.Health[kv.NodeID(n.node.Id)].ClockAhead)
		}
	}
	if len(ahead) < 2 {
		return
	}
	slices.Sort(ahead)
	if last := len(ahead) - 1; len(ahead) == 2 && ahead[last]-ahead[0] > clockOffMax {
		f.add(kv.SeverityWarning, &metapb.Problem{Code: "clocks-differ", Help: "set both clocks by NTP: chrony, ntpd or systemd-timesyncd",
			Summary: fmt.Sprintf("the clocks of the two nodes differ by %s", (ahead[last] - ahead[0]).Round(time.Second))})
		return
	}
	usual := ahead[len(ahead)/2]
	for _, n := range f.nodes {
		off := f.in.Health[kv.NodeID(n.node.Id)].ClockAhead - usual
		if !n.alive || off.Abs() <= clockOffMax {
			continue
		}
		word := "ahead of"
		if off < 0 {
			word = "behind"
		}
		f.add(kv.SeverityWarning, &metapb.Problem{Code: "clocks-differ", Node: n.node.Id,
			Summary: fmt.Sprintf("the clock of node %s is %s %s those of the others", n.node.Name, off.Abs().Round(time.Second), word),
			Help:    "set that machine's clock by NTP: chrony, ntpd or systemd-timesyncd"})
	}
}

// failedReplicas reports replicas that have stopped, those with the same reason at once.
func (f *findings) failedReplicas() {
	for _, n := range f.nodes {
		shards := map[string][]uint64{}
		var reasons []string
		for _, r := range f.in.Health[kv.NodeID(n.node.Id)].Report.GetReplicas() {
			if r.Failure != "" && n.alive {
				if shards[r.Failure] == nil {
					reasons = append(reasons, r.Failure)
				}
				shards[r.Failure] = append(shards[r.Failure], r.Shard)
			}
		}
		for _, why := range reasons {
			f.add(kv.SeverityWarning, &metapb.Problem{Code: "replica-failed", Node: n.node.Id, Shard: single(shards[why]),
				Summary: fmt.Sprintf("on node %s, %s stopped: %s", n.node.Name, countOf(len(shards[why]), "replica has", "replicas have"), why),
				Help:    "see the node's log, and start the node again"})
		}
	}
}

// leavingNodes reports nodes that drain or are being removed.
func (f *findings) leavingNodes() {
	for _, n := range f.nodes {
		if n.node.State == metapb.NodeState_NODE_DRAINING {
			f.add(kv.SeverityInfo, &metapb.Problem{Code: "node-draining", Node: n.node.Id, Summary: fmt.Sprintf("node %s is draining: it leads no shards", n.node.Name),
				Help: "end this when its maintenance is over", Command: "quorate drain " + n.node.Name + " --undo"})
		}
		if op := f.in.State.RunningRemoval(n.node.Id); op != nil {
			op = proto.CloneOf(op)
			explainRemoval(f.in, op)
			f.add(kv.SeverityInfo, &metapb.Problem{Code: "node-removing", Node: n.node.Id, SinceMs: op.StartedMs,
				Summary: fmt.Sprintf("node %s is being removed: %s", n.node.Name, op.Detail),
				Help:    "to keep the node, cancel its removal", Command: fmt.Sprintf("quorate operations cancel %d", op.Id)})
		}
	}
}

// cluster reports what is wrong with the number of nodes and of replicas.
func (f *findings) cluster() {
	rf, members := f.cfg.ReplicationFactor, 0
	for _, n := range f.nodes {
		if n.node.State != metapb.NodeState_NODE_REMOVING {
			members++
		}
	}
	if members < rf {
		f.add(kv.SeverityWarning, &metapb.Problem{Code: "too-few-nodes",
			Summary: fmt.Sprintf("each shard should have %d replicas, but the cluster has only %s", rf, countOf(members, "node", "nodes")),
			Help:    "add nodes; a lower replication_factor would only hide this warning", Command: f.joinCommand()})
	}
	if rf%2 == 0 {
		// One copy fewer would be as available, but would survive the loss of fewer disks.
		help := "keep one more copy, which survives one more failure"
		if members <= rf {
			help = "add a node, and " + help
		}
		f.add(kv.SeverityInfo, &metapb.Problem{Code: "even-replication-factor",
			Summary: fmt.Sprintf("%d replicas keep serving through no more failures than %d", rf, rf-1),
			Help:    help, Command: fmt.Sprintf("quorate config set replication_factor=%d", rf+1)})
	}
	unknown := 0 // voters that are no dead nodes, which are reported as such
	for _, m := range f.in.Members {
		if n := f.byID[uint64(m.ID.Node)]; m.Voter && (n == nil || f.in.Health[m.ID.Node].Liveness == Unheard) {
			unknown++
		}
	}
	if f.heard && unknown > 0 {
		f.add(kv.SeverityWarning, &metapb.Problem{Code: "meta-under-replicated", Shard: uint64(kv.MetaShard),
			Summary: fmt.Sprintf("%s of the meta shard on no node of the cluster", countOf(unknown, "voter is", "voters are")),
			Help:    "nothing: other nodes take their place"})
	}
}

// backups reports that the last backup of a cluster with data is too old, if the settings ask for
// that.
func (f *findings) backups() {
	every, last := time.Duration(f.cfg.BackupEvery), f.in.State.BackupMs()
	age := f.in.Now.Sub(time.UnixMilli(last))
	if every == 0 || last > 0 && age <= every || !slices.ContainsFunc(f.shards, func(s shardView) bool { return s.bytes > 0 }) {
		return
	}
	p := &metapb.Problem{Code: "backup-old", SinceMs: last, Summary: "there is no backup of this cluster",
		Help: "back it up, or change the setting backup_every", Command: "quorate backup DIR"}
	if last > 0 {
		p.Summary = fmt.Sprintf("the last backup is %s old", kv.Duration(age.Round(time.Minute)))
	}
	f.add(kv.SeverityWarning, p)
}
