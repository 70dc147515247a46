package placement

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/internal/task"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/metapb"
	"github.com/quorate-db/quorate/placement/plan"
)

const (
	// listenFirst is how long a node that needs no other waits before it founds a cluster. Members dial a
	// node that is down at least once a second.
	listenFirst = 1500 * time.Millisecond
	// callersMax bounds the addresses that are kept, and callersFresh for how long a dial is reported.
	callersMax   = 8
	callersFresh = 10 * time.Second
	// occupantsEvery is how often the meta leader looks at the addresses of dead nodes.
	occupantsEvery = 2 * time.Second

	problemSecondCluster = "second-cluster"
)

// foreignDialers are the members of another cluster that have dialled this node's address for one of their own.
type foreignDialers struct {
	mu        sync.Mutex
	cluster   string
	addresses []string
	last      time.Time
}

// Misdialled records that a member of a cluster to which this node does not belong has dialled it, and has
// expected another node. This node then joins that cluster rather than found one (P5).
func (c *Control) Misdialled(cluster, callerAddress string) {
	known := &c.agent.callers
	known.mu.Lock()
	defer known.mu.Unlock()
	if known.cluster != cluster {
		known.cluster, known.addresses = cluster, nil
	}
	if len(known.addresses) < callersMax && !slices.Contains(known.addresses, callerAddress) {
		known.addresses = append(known.addresses, callerAddress)
	}
	known.last = c.agent.now()
}

// get returns the callers' cluster, "" if there was no caller, their addresses, and the time of the last dial.
func (c *foreignDialers) get() (cluster string, addresses []string, last time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.cluster, slices.Clone(c.addresses), c.last
}

// foundUnlessDialed founds a cluster, unless this node's address belongs to one: then its disk was replaced.
func (a *agent) foundUnlessDialed(ctx context.Context) (bool, error) {
	cluster, _, _ := a.callers.get()
	for until := a.now().Add(listenFirst); cluster == "" && a.opts.Expect <= 1 && a.now().Before(until); cluster, _, _ = a.callers.get() {
		if !task.Pause(ctx, listenFirst/15) {
			return false, ctx.Err()
		}
	}
	if cluster == "" {
		return a.found(ctx)
	}
	a.once.report("joining instead of founding a cluster", fmt.Sprintf("cluster %s has a node at this address. "+
		"For a separate cluster, use another peer address, or stop that cluster's nodes and start this one again", cluster))
	return a.join(ctx, cluster)
}

// foreignDialersProblem reports that another cluster takes this node's address for its own, nil if none does.
func (a *agent) foreignDialersProblem() *metapb.Problem {
	cluster, addresses, last := a.callers.get()
	if own := a.identity.ClusterID(); cluster == "" || cluster == own || own == "" || a.now().Sub(last) > callersFresh {
		return nil
	}
	return &metapb.Problem{Code: problemSecondCluster, Severity: string(kv.SeverityWarning),
		Summary: fmt.Sprintf("its address also belongs to a node of cluster %s, which runs at %s", cluster, addresses[0]),
		Help:    "keep clients to one of the clusters; stop the other one, or remove its node at this address there"}
}

// findForeignNodes finds other clusters at the addresses of dead nodes, while this node leads the meta shard.
func (c *Control) findForeignNodes(ctx context.Context) {
	a := c.agent
	for task.Pause(ctx, occupantsEvery) {
		state := a.machine.State()
		health, _, _ := a.tracker.view(state, a.now())
		var found []*metapb.Problem
		var mu sync.Mutex
		var dials sync.WaitGroup
		for _, n := range state.Members() {
			if h, judged := health[kv.NodeID(n.Id)]; !judged || h.Liveness != plan.Dead {
				continue
			}
			dials.Go(func() {
				if p := a.foreignNodeProblem(ctx, n); p != nil {
					mu.Lock()
					defer mu.Unlock()
					found = append(found, p)
				}
			})
		}
		dials.Wait()
		slices.SortFunc(found, func(x, y *metapb.Problem) int { return cmp.Compare(x.Node, y.Node) })
		c.occupants.Store(&found)
	}
}

// foreignNodeProblem reports that a node of another cluster runs at a member's address, nil if none does.
func (a *agent) foreignNodeProblem(ctx context.Context, member *metapb.Node) *metapb.Problem {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	req, err := proto.Marshal(&metapb.Introduction{Node: uint64(a.self)}) // a cluster id would confuse a node that joins elsewhere
	if err != nil {
		return nil
	}
	_, resp, err := a.peers.Dial(ctx, member.PeerAddress, MethodProbe, req)
	var intro metapb.Introduction
	if err != nil || proto.Unmarshal(resp, &intro) != nil || intro.ClusterId == "" || intro.ClusterId == a.identity.ClusterID() {
		return nil
	}
	return &metapb.Problem{Code: problemSecondCluster, Severity: string(kv.SeverityCritical), Node: member.Id,
		Summary: fmt.Sprintf("a node of another cluster, %s, runs at the address of node %s (%s)", intro.ClusterId, member.Name, member.PeerAddress),
		Help:    "stop it, move its data directory away, and start it with --join; or remove node " + member.Name + " to keep that cluster",
		Command: "quorate serve --data-dir DIR --name " + member.Name + " --join " + a.opts.Self.PeerAddress}
}
