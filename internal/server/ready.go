package server

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

const (
	// catchUpPatience is how long a probe waits for replicas that have not caught up since the start.
	catchUpPatience = 500 * time.Millisecond
	// catchUpEntries is how far a replica may lag behind its commit index and still count as caught
	// up: about the number of entries in flight on a busy shard.
	catchUpEntries = 1024

	// A node that has answered on no way for answersWithin is out of reach. After cutOffAfter, it is cut
	// off from this one if it has reported within reportsWithin: a node that died would not have.
	answersWithin = 2 * time.Second
	cutOffAfter   = 4 * time.Second
	reportsWithin = 2 * time.Second
)

// Ready returns the checks behind /readyz. One fails if another node would serve clients better. A
// shard that no node can serve fails none, or all nodes would leave their load balancer together.
//
// A node is ready only after its replicas have caught up since the start. So when all nodes are
// ready, any one can be stopped: the others have what their shards need.
func (n *Node) Ready(ctx context.Context) []kv.Check {
	checks := n.control.Checks()
	behind, followed := n.lagging(ctx)
	members, silent, cutOff := n.memberIDs(), 0, false
	for _, id := range members {
		d := n.silent(id)
		if cutOff = cutOff || d >= cutOffAfter; d >= answersWithin {
			silent++
		}
	}
	if followed && 2*silent < len(members) && slices.Contains(members, n.identity.Node()) {
		// Keys are served without a leader of the meta shard, and most nodes are no better off.
		if i := slices.IndexFunc(checks, func(c kv.Check) bool { return c.Name == "meta" }); i >= 0 {
			checks[i].OK, checks[i].Detail = true, ""
		}
	}
	unreached := 0
	if cutOff || len(behind) > 0 {
		unreached, behind = n.compare(ctx, behind)
	}
	disk := kv.Check{Name: "disk", OK: !n.host.DiskHangs()}
	if !disk.OK {
		disk.Detail = "a write to the Raft log does not return"
	}
	return append(checks, disk,
		countCheck("leaders", unreached, "shards have a leader that this node cannot reach"),
		countCheck("caught-up", len(behind), "local replicas are behind their shard"),
	)
}

// countCheck returns a check that passes if n is zero.
func countCheck(name string, n int, what string) kv.Check {
	if n == 0 {
		return kv.Check{Name: name, OK: true}
	}
	return kv.Check{Name: name, Detail: fmt.Sprintf("%d %s", n, what)}
}

// lagging returns the shards whose local replicas are behind, and whether the replica of the meta shard
// has caught up since the start.
func (n *Node) lagging(ctx context.Context) (behind []kv.ShardID, followed bool) {
	ctx, cancel := context.WithTimeout(ctx, catchUpPatience+3*n.relay().Farthest())
	defer cancel()
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, r := range n.host.Replicas() {
		s := r.Status()
		votes := s.Role != kv.RoleLearner && s.Role != kv.RoleStopped // the others are still being filled, or cannot be
		isMeta := s.ID.Shard == kv.MetaShard
		wg.Go(func() {
			caughtUp := (votes || isMeta) && r.CatchUp(ctx) == nil
			mu.Lock()
			defer mu.Unlock()
			if s.CommitIndex > s.AppliedIndex+catchUpEntries || votes && !caughtUp {
				behind = append(behind, s.ID.Shard)
			}
			followed = followed || isMeta && caughtUp
		})
	}
	wg.Wait()
	return behind, followed
}

// compare consults the reports of the other nodes. It counts the shards whose leader runs but is cut off
// from this node, and removes from behind those that have lost their majority.
func (n *Node) compare(ctx context.Context, behind []kv.ShardID) (unreached int, rest []kv.ShardID) {
	if n.control.Cluster(ctx).MetaLeader == 0 {
		return 0, behind // nothing is known of the others
	}
	nodes, newest := map[kv.NodeID]kv.NodeInfo{}, int64(0)
	for _, node := range n.control.Nodes(ctx) {
		nodes[node.ID], newest = node, max(newest, node.LastSeenMs)
	}
	for _, s := range n.control.Shards(ctx) {
		if n.silent(s.Leader) >= cutOffAfter && newest-nodes[s.Leader].LastSeenMs < reportsWithin.Milliseconds() {
			unreached++
		}
		voters, alive := 0, 0
		for _, r := range s.Descriptor.Replicas {
			if r.Role != kvpb.ReplicaRole_ROLE_VOTER {
				continue
			}
			if voters++; nodes[kv.NodeID(r.Node)].Alive {
				alive++
			}
		}
		if alive <= voters/2 {
			behind = slices.DeleteFunc(behind, func(id kv.ShardID) bool { return uint64(id) == s.Descriptor.Shard })
		}
	}
	return unreached, behind
}
