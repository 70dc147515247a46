package router

import (
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// Expirer keeps requests from finding overdue keys (kv.ExpiryDelayMax) at this node's replicas. A
// leader has the shard delete them first. Other replicas return kv.CodeNotLeader. Errors are not
// applied.
type Expirer interface {
	// BeforeWrite is called before a command is proposed.
	BeforeWrite(ctx context.Context, shard kv.ShardID, command kv.EntryCommand) error
	// Read takes the place of Local.Read after a read index.
	Read(ctx context.Context, shard kv.ShardID, req *kvpb.ReadRequest) (*kvpb.ReadResponse, error)
}

// overdue reports whether an item is overdue by this node's clock, which may be wrong.
func (r *Router) overdue(item *kvpb.Item) bool {
	ms := item.GetExpiresMs()
	return ms != 0 && r.expirer != nil && ms <= r.now().Add(-kv.ExpiryDelayMax).UnixMilli()
}

// withoutOverdue returns the answer to a stale read if it has no overdue keys. Otherwise the leader
// decides whether they have expired. If it does not answer soon, they are left out: as far as the
// replica knows, they were not renewed.
func (r *Router) withoutOverdue(ctx context.Context, d *kvpb.ShardDescriptor, req *kvpb.ReadRequest, resp *kvpb.ReadResponse, served kv.Served) (*kvpb.ReadResponse, kv.Served) {
	overdueGet := func(g *kvpb.GetResult) bool { return r.overdue(g.Item) }
	if req.At != 0 || !slices.ContainsFunc(resp.Gets, overdueGet) && !slices.ContainsFunc(resp.Items, r.overdue) {
		return resp, served
	}
	a := attempts{r: r, op: OpRead}
	ctx, cancel := context.WithTimeout(ctx, a.timeout()/4)
	defer cancel()
	if latest, served, err := r.readLinearizable(ctx, &a, d, proto.CloneOf(req), kv.ReadOptions{}); err == nil {
		return latest, served
	}
	for _, g := range resp.Gets {
		if overdueGet(g) {
			g.Found, g.Item = false, nil
		}
	}
	resp.Items = slices.DeleteFunc(resp.Items, r.overdue)
	return resp, served
}
