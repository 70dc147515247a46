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
func (r *Request) MaySee(keys kv.Span) bool {
	return r.mayRead(keys) == nil || r.may(access.Op{Act: access.View}) == nil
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
	served, _ := r.StatusUnchecked(ctx, k.Prefix, kv.ReadOptions{}) // a read that fails has no status
	return served.Keyspace
}
