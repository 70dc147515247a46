package plan

import (
	"cmp"
	"slices"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/placement/meta"
	"github.com/quorate-db/quorate/placement/metapb"
)

// tryMax bounds the pairs of shard and node that a round examines, so that a round without a
// possible move also ends quickly.
const tryMax = 4_000_000

// clusterView is the cluster as one round of planning sees it. Changes that are under way or
// were planned in this round count as done.
type clusterView struct {
	in     *Input
	cfg    kv.ClusterConfig
	sizes  shardSizes
	work   workView
	nodes  []*nodeView // members, in order of registration
	byID   map[uint64]*nodeView
	shards []shardView // of all shards, by id
	moves  int         // that copy something, under way or planned
	tries  int         // left
	steps  []Step
	// planned counts the balancing moves of this round; waiting counts needed moves that found
	// no node.
	planned, waiting int
}

// nodeView is a node as this round sees it.
type nodeView struct {
	node  *metapb.Node
	zone  string
	alive bool
	gone  bool // silent, or restarting, for longer than the grace
	// target: may be given replicas, as far as it does not depend on the shard.
	target   bool
	replicas int
	bytes    int64
	moves    int // that it takes part in
	diskView
	cpu  cpuView
	held []*shardView // filled when balancing needs it
}

// shardView is a shard as this round sees it.
type shardView struct {
	record *metapb.Shard
	id     kv.ShardID
	bytes  int64 // of one replica
	load   float64
	work   shardWork
	leader *nodeView // settled, alive and ready; nil = none
	busy   bool      // something is under way or planned
	nodes  []*nodeView
	rule   *ruleView
}

func newClusterView(in *Input) *clusterView {
	s := in.State
	v := &clusterView{in: in, cfg: s.Config(), byID: make(map[uint64]*nodeView, len(s.Nodes())), tries: tryMax}
	for _, n := range s.Members() {
		node := v.viewNode(n)
		v.nodes = append(v.nodes, node)
		v.byID[n.Id] = node
	}
	v.shards = make([]shardView, len(s.Shards()))
	slab := make([]*nodeView, 0, 4*len(s.Shards()))
	for i, record := range s.Shards() {
		shard := &v.shards[i]
		shard.record, shard.id = record, kv.ShardID(record.Current.Shard)
		from := len(slab)
		for _, r := range record.Current.Replicas {
			if node := v.byID[r.Node]; node != nil {
				slab = append(slab, node)
			}
		}
		shard.nodes = slab[from:len(slab):len(slab)]
		v.readReports(shard)
	}
	v.viewRules()
	v.countChanges()
	for i := range v.shards {
		for _, node := range v.shards[i].nodes {
			node.replicas++
			node.bytes += v.shards[i].bytes
		}
	}
	for _, node := range v.nodes {
		node.leaving += max(node.counted-node.bytes, 0)
	}
	v.sizes = v.chooseSizes()
	v.work = viewWork(v)
	return v
}

func (v *clusterView) viewNode(n *metapb.Node) *nodeView {
	health := v.in.Health[kv.NodeID(n.Id)]
	node := &nodeView{
		node: n, zone: zoneOf(n), diskView: viewDisk(health.Report), alive: health.Liveness == Alive,
		gone: health.Liveness == Dead && health.SilentFor >= time.Duration(v.cfg.DeadGrace),
	}
	if took := health.restartingFor(); took >= v.restartGrace() {
		node.alive, node.gone = false, true
	}
	node.target = node.alive && health.Steady && n.State == metapb.NodeState_NODE_ACTIVE
	return node
}

// stays reports whether replicas on the node may stay there.
func (n *nodeView) stays() bool {
	return !n.gone && n.node.State != metapb.NodeState_NODE_REMOVING
}

// readReports takes size and load from the report of the shard's leader, or from any replica if
// there is no leader.
func (v *clusterView) readReports(s *shardView) {
	s.busy = s.record.State != metapb.ShardState_SHARD_ACTIVE
	lead, led := v.in.Leads[s.id]
	if _, moving := v.in.Moving[s.id]; led && !moving {
		if n := v.byID[uint64(lead.Node)]; n != nil && n.alive {
			s.leader = n
		}
	}
	if led {
		if r := v.in.replicaReport(lead.Node, s.id); r != nil {
			s.bytes, s.load = r.Bytes, r.Reads+r.Writes
			return
		}
	}
	for _, n := range s.nodes {
		if r := v.in.replicaReport(kv.NodeID(n.node.Id), s.id); r != nil {
			s.bytes = max(s.bytes, r.Bytes)
		}
	}
}

// countChanges counts changes under way as done.
func (v *clusterView) countChanges() {
	s := v.in.State
	for _, m := range s.Moves() {
		shard := v.shard(m.Shard)
		if shard == nil {
			continue
		}
		shard.busy = true
		if !m.Cancelled {
			v.account(shard, v.byID[m.Add.GetNode()], v.byID[m.Remove.GetNode()])
		}
	}
	for _, c := range s.Splits() {
		if shard := v.shard(c.Shard); shard != nil {
			shard.busy = true
		}
	}
	for _, r := range s.Recoveries() {
		if shard := v.shard(r.Shard); shard != nil {
			shard.busy = true
		}
	}
	for _, m := range s.Merges() {
		for _, id := range []uint64{m.Left, m.Right} {
			if shard := v.shard(id); shard != nil {
				shard.busy = true
			}
		}
	}
	v.countCopies()
}

// countCopies counts the copies that still receive their data. Their moves have ended, but they
// count towards the limits of moves.
func (v *clusterView) countCopies() {
	for i := range v.shards {
		s := &v.shards[i]
		if s.busy {
			continue
		}
		for _, r := range s.record.Current.Replicas {
			if n := v.byID[r.Node]; r.Role != kvpb.ReplicaRole_ROLE_VOTER && n != nil && n.alive && !v.caughtUp(s, r) {
				v.moves++
				n.moves++
			}
		}
	}
}

// account counts a move that copies data: its shard is busy, and each of its living nodes takes
// part in one more move.
func (v *clusterView) account(s *shardView, add, remove *nodeView) {
	s.busy = true
	nodes := make([]*nodeView, 0, len(s.nodes)+1)
	for _, n := range s.nodes {
		if n != remove && n != add {
			nodes = append(nodes, n)
		}
	}
	if add != nil {
		nodes = append(nodes, add)
		v.moves++
		add.moves++
		if add.free >= 0 {
			add.free, add.counted = add.free-s.bytes, add.counted+s.bytes
		}
		if remove != nil && remove.alive {
			remove.moves++
		}
	}
	s.nodes = nodes
}

// accountPlanned counts a move that this round has planned, and its nodes' replicas and bytes as
// after the move.
func (v *clusterView) accountPlanned(s *shardView, add, remove *nodeView) {
	if add != nil {
		add.replicas++
		add.bytes += s.bytes
		add.cpu.work += s.work.each
	}
	if remove != nil {
		remove.replicas--
		remove.bytes -= s.bytes
		remove.leaving += s.bytes
		remove.cpu.work -= s.work.each
		if remove == s.work.carrier {
			s.leadAt(add)
		}
	}
	v.account(s, add, remove)
}

func (v *clusterView) shard(shard uint64) *shardView {
	i, ok := slices.BinarySearchFunc(v.shards, kv.ShardID(shard), func(s shardView, id kv.ShardID) int { return cmp.Compare(s.id, id) })
	if !ok {
		return nil
	}
	return &v.shards[i]
}

// mayMove reports whether a node may take part in one more move.
func (v *clusterView) mayMove(n *nodeView) bool { return n.moves < v.cfg.MovesPerNode }

// movesExhausted reports whether the cluster has reached its limit of concurrent moves.
func (v *clusterView) movesExhausted() bool { return v.moves >= v.cfg.MovesPerCluster }

// holds reports whether a node has a replica of the shard, or is about to get one, according to
// the configuration or to this round's plan.
func (s *shardView) holds(n *nodeView) bool {
	return slices.Contains(s.nodes, n) || meta.ReplicaOf(s.record.Current, n.node.Id) != nil
}

// propose plans a command.
func (v *clusterView) propose(kind StepKind, s *shardView, c *metapb.Command, why, text string) {
	v.steps = append(v.steps, Step{Kind: kind, Shard: s.id, Command: c, Why: why, Text: text})
}

// begin plans a move.
func (v *clusterView) begin(s *shardView, add, remove *nodeView, reason metapb.MoveReason) {
	c := &metapb.BeginMove{Shard: uint64(s.id), ConfigIndex: s.record.ConfigIndex, Reason: reason}
	step := Step{Kind: StepBeginMove, Shard: s.id, Why: meta.ReasonText(reason)}
	text := ""
	if remove != nil {
		c.Remove, step.From = remove.node.Id, kv.NodeID(remove.node.Id)
		text = " off node " + step.From.String()
	}
	if add != nil {
		c.Add, step.To, step.Bytes = add.node.Id, kv.NodeID(add.node.Id), s.bytes
		text += " to node " + step.To.String()
	}
	step.Text = "move shard " + s.id.String() + text + " (" + step.Why + ")"
	step.Command = &metapb.Command{Body: &metapb.Command_BeginMove{BeginMove: c}}
	v.accountPlanned(s, add, remove)
	v.steps = append(v.steps, step)
}

// voterOn returns the shard's voter on a node, nil if there is none.
func (s *shardView) voterOn(node uint64) *kvpb.ReplicaDescriptor {
	if r := meta.ReplicaOf(s.record.Current, node); r != nil && r.Role == kvpb.ReplicaRole_ROLE_VOTER {
		return r
	}
	return nil
}

// quorumWithout reports whether the voters of a shard, less one node and plus
// another (0 = none), have a majority that lives and does not lag.
func (v *clusterView) quorumWithout(s *shardView, less, plus uint64) bool {
	all, alive := 0, 0
	count := func(node uint64) {
		all++
		if n := v.byID[node]; n != nil && n.alive && v.failure(node, s.id) == "" && !v.in.lags(kv.NodeID(node), s.id) {
			alive++
		}
	}
	for _, r := range s.record.Current.Replicas {
		if r.Role == kvpb.ReplicaRole_ROLE_VOTER && r.Node != less && r.Node != plus {
			count(r.Node)
		}
	}
	if plus != 0 {
		count(plus)
	}
	return alive > all/2
}

func (v *clusterView) failure(node uint64, shard kv.ShardID) string {
	return v.in.replicaReport(kv.NodeID(node), shard).GetFailure()
}
