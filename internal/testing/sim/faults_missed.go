package sim

import (
	"context"
	"fmt"

	"github.com/quorate-db/quorate/kv"
)

// missSplit stops a node, splits a shard that has a replica there, and moves that replica away.
// When the node returns, it has no trace of the split, but is a member of the new shard.
func (n *nemesis) missSplit() {
	s := n.shard()
	if s == nil || len(s.Current.Replicas) == 0 {
		return
	}
	shard := kv.ShardID(s.Current.Shard)
	from := kv.NodeID(s.Current.Replicas[n.rng.IntN(len(s.Current.Replicas))].Node)
	var away *Node
	var to kv.NodeID
	for _, m := range n.c.members() {
		holds := false
		for _, r := range s.Current.Replicas {
			holds = holds || kv.NodeID(r.Node) == m.ID()
		}
		switch {
		case m.ID() == from:
			away = m
		case !holds && m.ID() != 0:
			to = m.ID()
		}
	}
	if away == nil || to == 0 {
		return
	}
	n.c.fault("miss-split", "%s is down while shard %s is split and moved", away.name, shard)
	away.Crash(n.kind(), n.surviving(), n.rng)
	defer n.restart(away)
	steps := []func(context.Context, admin) (kv.Operation, error){
		func(ctx context.Context, to admin) (kv.Operation, error) { return to.Split(ctx, shard, nil) },
		func(ctx context.Context, a admin) (kv.Operation, error) { return a.Move(ctx, shard, from, to) },
	}
	for i, step := range steps {
		if _, done := n.operate("miss-split", fmt.Sprintf("step %d", i+1), step); !done {
			return
		}
	}
}
