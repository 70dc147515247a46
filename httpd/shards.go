package httpd

import (
	"cmp"
	"slices"
	"strconv"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/api"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// shardsTopMax is the most that can be asked for with ?top.
const shardsTopMax = 1000

// getShards serves GET /v1/shards: all, the one that owns a key, or those that matter most.
func getShards(x controlExchange) error {
	encoded, err := x.query.encoded()
	if err != nil {
		return err
	}
	key, byKey, err := x.query.bytes("key", encoded)
	if err != nil {
		return err
	}
	if byKey && len(key) == 0 {
		return invalid("query: key: a key has at least one byte")
	}
	top := 0
	if v, ok := x.query.take("top"); ok {
		if top, err = strconv.Atoi(v); err != nil || top < 1 || top > shardsTopMax || byKey {
			return invalid("query: top: want a number from 1 to " + strconv.Itoa(shardsTopMax) + ", without key")
		}
	}
	if err := x.plain(); err != nil {
		return err
	}
	shards, err := x.s.opts.Cluster.Shards(x.ctx())
	if err != nil {
		return err
	}
	out := api.Shards{}
	switch {
	case byKey:
		shards = slices.DeleteFunc(slices.Clone(shards), func(sh kv.ShardInfo) bool { return !owns(sh.Descriptor, key) })
		if len(shards) == 0 {
			return x.refused(kv.CodeUnavailable, "this node does not know the key's shard yet")
		}
	case top > 0:
		nodes, err := x.s.opts.Cluster.Nodes(x.ctx())
		if err != nil {
			return err
		}
		cluster, err := x.s.opts.Cluster.Cluster(x.ctx())
		if err != nil {
			return err
		}
		shards, out.Summary = summarize(shards, nodes, cluster.ReplicationFactor, top)
	}
	out.Shards = api.List(shards, api.ShardOf)
	return x.reply(out)
}

// summarize counts shards by what they lack, and returns up to top of them in the order of
// their keys: first those that cannot be served, then those without a leader, short of
// replicas, lagging or being changed, and last the busiest.
func summarize(shards []kv.ShardInfo, nodes []kv.NodeInfo, replicationFactor, top int) ([]kv.ShardInfo, *api.ShardSummary) {
	alive := make(map[kv.NodeID]bool, len(nodes))
	for i := range nodes {
		alive[nodes[i].ID] = nodes[i].Alive
	}
	sum := &api.ShardSummary{Shards: len(shards), FewestReplicas: replicationFactor}
	type ranked struct{ at, urgency int }
	order, total := make([]ranked, len(shards)), 0.0
	for i := range shards {
		sh := &shards[i]
		answering, voters := countVoters(sh, alive)
		sum.Keys += sh.Keys
		total += sh.Reads + sh.Writes
		sum.FewestReplicas = min(sum.FewestReplicas, answering)
		urgency := 0
		count := func(n *int, is bool, u int) {
			if is {
				*n++
				urgency = max(urgency, u)
			}
		}
		quorum := answering*2 > voters
		count(&sum.WithoutQuorum, !quorum, 4)
		count(&sum.WithoutLeader, quorum && !alive[sh.Leader], 3)
		count(&sum.UnderReplicated, answering < replicationFactor, 2)
		count(&sum.Changing, sh.Change.Kind != "", 1)
		if slices.ContainsFunc(sh.Replicas, func(r kv.ReplicaInfo) bool { return r.LagMs > kv.ReplicaLagMax.Milliseconds() }) {
			urgency = max(urgency, 1)
		}
		order[i] = ranked{i, urgency}
	}
	// Among shards in trouble, load counts only if it stands out. So the choice is the same next time.
	load := func(r ranked) float64 {
		if l := shards[r.at].Reads + shards[r.at].Writes; r.urgency == 0 || l >= 2*total/float64(len(shards)) {
			return l
		}
		return 0
	}
	slices.SortStableFunc(order, func(a, b ranked) int {
		return cmp.Or(cmp.Compare(b.urgency, a.urgency), cmp.Compare(load(b), load(a)))
	})
	order = order[:min(top, len(order))]
	slices.SortFunc(order, func(a, b ranked) int { return cmp.Compare(a.at, b.at) })
	chosen := make([]kv.ShardInfo, len(order))
	for i, r := range order {
		chosen[i] = shards[r.at]
	}
	return chosen, sum
}

// countVoters returns how many voters a shard has, and how many of them answer.
func countVoters(sh *kv.ShardInfo, alive map[kv.NodeID]bool) (living, voters int) {
	failed := map[kv.NodeID]bool{}
	for _, r := range sh.Replicas {
		if r.Failure != "" {
			failed[r.ID.Node] = true
		}
	}
	for _, r := range sh.Descriptor.GetReplicas() {
		if r.Role != kvpb.ReplicaRole_ROLE_VOTER {
			continue
		}
		voters++
		if node := kv.NodeID(r.Node); alive[node] && !failed[node] {
			living++
		}
	}
	return living, voters
}

// owns reports whether a shard's range holds a key.
func owns(d *kvpb.ShardDescriptor, key []byte) bool {
	return kv.Span{Start: d.GetStart(), End: d.GetEnd()}.Contains(key) &&
		kv.ShardID(d.GetShard()) != kv.MetaShard
}

// getShard serves GET /v1/shards/{id}.
func getShard(x controlExchange) error {
	if err := x.plain(); err != nil {
		return err
	}
	id, err := strconv.ParseUint(x.match.Vars["id"], 10, 64)
	if err != nil {
		return invalid("shard: want a decimal number")
	}
	shards, err := x.s.opts.Cluster.Shards(x.ctx())
	if err != nil {
		return err
	}
	for i := range shards {
		if shards[i].Descriptor.GetShard() == id {
			return x.reply(api.ShardOf(&shards[i]))
		}
	}
	return &kv.Error{Code: kv.CodeNotFound, Detail: "no such shard"}
}
