package gateway

import (
	"context"
	"time"

	"github.com/quorate-db/quorate/internal/access"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// MaySee reports whether the caller may know of the keyspace with these keys: it may read them all, or
// look at the cluster.
func (id *identity) MaySee(keys kv.Span) bool {
	return id.mayRead(keys) == nil || id.may(access.Op{Act: access.View}) == nil
}

// MayUse reports whether the caller may read any key of a keyspace, and so has business with its leases.
func (id *identity) MayUse(keys kv.Span) bool {
	return id.may(access.Op{Act: access.Read, Ranged: true, Any: true, Key: keys.Start, End: keys.End}) == nil
}

// limitLeases tells the shard which keys the caller may write, if a transaction uses a lease. Before
// kv.Level4, only a writer of the whole keyspace changes leases.
func (id *identity) limitLeases(txn *kvpb.Txn) {
	for op := range kv.OpsOf(txn) {
		if op.GetLease() != 0 && id.who != nil && id.g.Level() >= kv.Level4 {
			txn.Writable = id.who.Policy.Writable()
			return
		}
	}
}

// statusWait bounds how long KeyspaceStatus waits for a shard.
const statusWait = 2 * time.Second

// KeyspaceStatus returns the figures of a keyspace, nil unless the caller may see it and its shard
// answers soon.
func (r *Request) KeyspaceStatus(k kv.KeyspaceInfo) *kvpb.KeyspaceStatus {
	if k.Shard == 0 || !r.MaySee(k.Span()) {
		return nil
	}
	ctx, cancel := context.WithTimeout(r.ctx, statusWait)
	defer cancel()
	_, served, _ := r.g.ReadUnchecked(ctx, k.Prefix, &kvpb.ReadRequest{}, kv.ReadOptions{}) // a read that fails has no status
	return served.Keyspace
}
