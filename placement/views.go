package placement

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/placement/internal/lag"
	"github.com/quorate-db/quorate/placement/meta"
	"github.com/quorate-db/quorate/placement/metapb"
	"github.com/quorate-db/quorate/placement/plan"
)

const (
	summaryFresh   = time.Second            // minimum interval between requests for a summary
	summaryTimeout = 500 * time.Millisecond // how long one is waited for
	replayWithin   = 10 * time.Second       // how long after a start answers wait for the meta shard
)

// views answers questions about the cluster from the state on this node and the meta leader's
// reports. Without a meta leader the answers have less detail: no other node is known to be
// alive, and only local replicas have a status.
type views struct {
	agent *agent
	// turn has one slot. Its holder may fetch a summary and access the fields below; others
	// wait and share the result.
	turn    chan struct{}
	summary *metapb.Summary
	fetched time.Time

	replayed atomic.Bool // the state has caught up with the meta shard since the start
}

// clusterFacts is one consistent set of facts to answer from.
type clusterFacts struct {
	state    *meta.State
	known    bool // the meta leader's summary is in it
	health   map[kv.NodeID]*metapb.NodeHealth
	replicas map[kv.ShardID]map[kv.NodeID]*metapb.ReplicaReport
	leaders  map[kv.ShardID]*metapb.ReplicaReport
	reports  map[kv.NodeID]*metapb.NodeReport
	led      map[kv.NodeID]int // data shards that a node leads
	leaderOf map[kv.ShardID]kv.NodeID
}

func (v *views) facts(ctx context.Context) *clusterFacts {
	// The state lives in memory: after a start it is old or empty until the log has been replayed.
	if !v.replayed.Load() && time.Since(v.agent.started) < replayWithin && v.agent.catchUp(ctx) {
		v.replayed.Store(true)
	}
	p := &clusterFacts{
		state:    v.agent.machine.State(),
		health:   map[kv.NodeID]*metapb.NodeHealth{},
		replicas: map[kv.ShardID]map[kv.NodeID]*metapb.ReplicaReport{},
		leaders:  map[kv.ShardID]*metapb.ReplicaReport{},
		reports:  map[kv.NodeID]*metapb.NodeReport{},
		led:      map[kv.NodeID]int{},
		leaderOf: map[kv.ShardID]kv.NodeID{},
	}
	if summary := v.fetch(ctx); summary != nil {
		p.known = true
		for _, h := range summary.Nodes {
			p.health[kv.NodeID(h.Node)] = h
			if h.Alive {
				p.add(h.Report)
			}
		}
	}
	p.add(v.agent.ownReport()) // fresher than what the leader has of it
	for shard, node := range p.leaderOf {
		if shard != kv.MetaShard {
			p.led[node]++
		}
	}
	return p
}

// add adds a node's report, or replaces an earlier one of the same node.
func (p *clusterFacts) add(report *metapb.NodeReport) {
	node := kv.NodeID(report.GetNode())
	p.reports[node] = report
	for _, r := range report.GetReplicas() {
		shard := kv.ShardID(r.Shard)
		if p.replicas[shard] == nil {
			p.replicas[shard] = map[kv.NodeID]*metapb.ReplicaReport{}
		}
		p.replicas[shard][node] = r
		switch known := p.leaders[shard]; {
		case r.LeaderReady && (known == nil || r.Term >= known.Term):
			p.leaders[shard], p.leaderOf[shard] = r, node
		case !r.LeaderReady && known != nil && p.leaderOf[shard] == node:
			delete(p.leaders, shard)
			delete(p.leaderOf, shard)
		}
	}
}

// fetch returns the meta leader's summary, at most summaryFresh old, nil if no leader answers.
func (v *views) fetch(ctx context.Context) *metapb.Summary {
	a := v.agent
	if a.meta.IsLeader() {
		if summary, err := a.summary(); err == nil {
			return summary
		}
	}
	select {
	case v.turn <- struct{}{}:
		defer func() { <-v.turn }()
	case <-ctx.Done():
		return nil
	}
	if !v.fetched.IsZero() && a.now().Sub(v.fetched).Abs() < summaryFresh {
		return v.summary
	}
	v.summary = v.ask(ctx)
	v.fetched = a.now()
	return v.summary
}

// current is fetch without a summary from before the call.
func (v *views) current(ctx context.Context) *metapb.Summary {
	if v.agent.meta.IsLeader() {
		return v.fetch(ctx)
	}
	return v.ask(ctx)
}

func (v *views) ask(ctx context.Context) *metapb.Summary {
	a := v.agent
	ctx, cancel := context.WithTimeout(ctx, summaryTimeout+2*farthest(a.peers))
	defer cancel()
	answer, err := a.askLeader(ctx, &metapb.AdminRequest{Body: &metapb.AdminRequest_Summary{Summary: &metapb.SummaryRequest{}}})
	if err != nil {
		a.log.Debug("no summary from the meta leader", "err", err)
		return nil
	}
	return answer.Summary
}

// Nodes returns the nodes of the cluster, in the order they registered. A node that is not
// Alive and whose LastSeenMs is zero has not reported. If the meta shard has no leader (see
// Cluster), nothing is known of it.
func (c *Control) Nodes(ctx context.Context) []kv.NodeInfo {
	p := c.views.facts(ctx)
	placed := map[uint64]int{}
	for _, h := range p.state.Shards() {
		for _, r := range h.Current.Replicas {
			placed[r.Node]++
		}
	}
	var out []kv.NodeInfo
	for _, n := range p.state.Members() {
		id := kv.NodeID(n.Id)
		h := p.health[id]
		out = append(out, kv.NodeInfo{
			ID: id, Name: n.Name, Zone: n.Zone, HTTPAddress: n.HttpAddress, PeerAddress: n.PeerAddress, Release: n.Release,
			Alive:      h.GetAlive() || id == c.agent.self,
			LastSeenMs: h.GetLastSeenMs(),
			Level:      plan.KnownLevel(cmp.Or(p.reports[id], h.GetReport())),
			Draining:   n.State == metapb.NodeState_NODE_DRAINING,
			MetaRole:   kv.Role(p.replicas[kv.MetaShard][id].GetRole()),
			Replicas:   placed[n.Id],
			Leaders:    p.led[id],
			DiskBytes:  h.GetReport().GetDiskBytes(),
			Disk:       diskUseOf(h.GetReport().GetDisk()),
			DiskFree:   h.GetReport().GetDiskFreeBytes(),
			State:      nodeState(n.State),
			Manual:     kv.Manual{ConsoleAddress: n.ConsoleAddress, StartCommand: n.StartCommand, StopCommand: n.StopCommand},
		})
		out[len(out)-1].Bytes, out[len(out)-1].Reads, out[len(out)-1].Writes = p.sums(id)
	}
	return out
}

// sums adds up what a node's data replicas hold and serve. A write counts where the
// shard is led.
func (p *clusterFacts) sums(node kv.NodeID) (size int64, reads, writes float64) {
	for _, r := range p.reports[node].GetReplicas() {
		if kv.ShardID(r.Shard) == kv.MetaShard {
			continue
		}
		size += r.Bytes
		reads += r.Reads
		if r.LeaderReady {
			writes += r.Writes
		}
	}
	return size, reads, writes
}

func nodeState(s metapb.NodeState) kv.NodeState {
	switch s {
	case metapb.NodeState_NODE_DRAINING:
		return kv.NodeDraining
	case metapb.NodeState_NODE_REMOVING:
		return kv.NodeRemoving
	default:
		return kv.NodeActive
	}
}

// Shards returns the shards in the order of their ranges. A zero Leader means that
// none is known here.
func (c *Control) Shards(ctx context.Context) []kv.ShardInfo {
	p := c.views.facts(ctx)
	var out []kv.ShardInfo
	for _, d := range partition(p.state) {
		shard := kv.ShardID(d.Shard)
		lead := p.leaders[shard]
		info := kv.ShardInfo{
			Descriptor: d, Leader: p.leaderOf[shard], Term: lead.GetTerm(), Bytes: lead.GetBytes(), Keys: lead.GetKeys(),
			Writes: lead.GetWrites(), Change: plan.ShardChange(p.state, shard),
		}
		info.Change.Progress = progress(p.replicas[shard][info.Change.To], lead)
		for _, r := range d.Replicas {
			id := kv.ServerID{Node: kv.NodeID(r.Node), Shard: shard, Incarnation: r.Incarnation}
			behind, _ := lag.Of(lead, id.Node)
			replica := kv.ReplicaInfo{ID: id, LagMs: behind.Milliseconds()}
			if got := p.replicas[shard][id.Node]; got.GetIncarnation() == id.Incarnation {
				replica.Role, replica.AppliedIndex, replica.Failure = kv.Role(got.GetRole()), got.GetAppliedIndex(), got.GetFailure()
				info.Reads += got.GetReads()
			}
			info.Replicas = append(info.Replicas, replica)
		}
		out = append(out, info)
	}
	return out
}

// partition returns one descriptor for each shard that owns keys, in their order, so that every key is in
// exactly one. The two halves of a split report separately. Until both have, the recorded ranges overlap
// or leave a gap, which the shard to its left is given here.
func partition(state *meta.State) []*kvpb.ShardDescriptor {
	var out []*kvpb.ShardDescriptor
	listed := map[uint64]bool{}
	for _, d := range meta.NewShardMap(state).Range(nil, nil) {
		if !listed[d.Shard] {
			listed[d.Shard], out = true, append(out, d)
			continue
		}
		left := proto.CloneOf(out[len(out)-1])
		left.End, out[len(out)-1] = d.End, left
	}
	return out
}

// progress estimates how much of a shard a new replica has: of its data while it receives that, and
// then of its log.
func progress(replica, leader *metapb.ReplicaReport) float64 {
	have, all := float64(replica.GetAppliedIndex()), float64(leader.GetCommitIndex())
	if received := replica.GetReceived(); received > 0 {
		have, all = float64(received), float64(leader.GetBytes())
	}
	if have == 0 || all == 0 {
		return 0
	}
	return min(1, have/all)
}

// Cluster returns a summary of the cluster. MetaLeader is zero if this node can reach no leader
// of the meta shard; then it is not known which nodes are alive.
func (c *Control) Cluster(ctx context.Context) kv.ClusterInfo {
	p := c.views.facts(ctx)
	out := kv.ClusterInfo{
		ID:                cmp.Or(p.state.ClusterID(), c.agent.identity.ClusterID()),
		Shards:            len(p.state.Shards()),
		ReplicationFactor: p.state.Config().ReplicationFactor,
		BackupMs:          p.state.BackupMs(),
	}
	if p.state.ClusterID() != "" {
		out.Level = p.state.Level()
	}
	if p.known {
		out.MetaLeader = cmp.Or(p.leaderOf[kv.MetaShard], c.agent.meta.Leader())
	}
	for _, n := range p.state.Members() {
		out.Nodes++
		if p.health[kv.NodeID(n.Id)].GetAlive() || kv.NodeID(n.Id) == c.agent.self {
			out.NodesAlive++
		}
	}
	for _, h := range p.state.Shards() {
		if p.leaderOf[kv.ShardID(h.Current.Shard)] != 0 {
			out.ShardsWithLeader++
		}
	}
	return out
}

// Checks returns the checks that decide whether this node is ready.
func (c *Control) Checks() []kv.Check {
	a := c.agent
	state := a.machine.State()
	check := func(name string, ok bool, otherwise string) kv.Check {
		if ok {
			otherwise = ""
		}
		return kv.Check{Name: name, OK: ok, Detail: otherwise}
	}
	joined := false
	select {
	case <-c.joined:
		joined = true
	default:
	}
	missing := 0
	for _, spec := range a.assigned(state) {
		if len(spec.Members) > 0 {
			missing++
		}
	}
	return []kv.Check{
		check("joined", joined, "this node is not in a cluster yet"),
		check("meta", a.meta.Leader() != 0 && state.Node(a.self) != nil, "this node does not follow the meta shard yet, or is not registered there"),
		check("shards", len(state.Shards()) > 0, "the initial shards are not created yet"),
		check("replicas", missing == 0, "some replicas assigned to this node are not created yet"),
	}
}
