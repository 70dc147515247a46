package shards

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/store"
)

// RecoverKeyspace makes a shard that this node leads pass through loading if it is an open keyspace: it
// may lack revisions that clients have seen. The sweeper opens it again at a higher revision.
func (s *Set) RecoverKeyspace(ctx context.Context, shard kv.ShardID) error {
	a := controlActions{s}
	_, m, err := a.leader(shard)
	if err != nil {
		return err
	}
	d := m.Descriptor()
	if d.Keyspace.GetStage() != kvpb.KeyspaceStage_STAGE_OPEN {
		return nil
	}
	d.Keyspace.Stage, d.Keyspace.Recovered = kvpb.KeyspaceStage_STAGE_LOADING, true
	return a.SetKeyspace(ctx, shard, d.Generation, d.Keyspace)
}

// EndKeyspace drops the keyspace of a shard that this node leads, and returns when the shard is plain.
func (s *Set) EndKeyspace(ctx context.Context, shard kv.ShardID) error {
	a := controlActions{s}
	r, m, err := a.leader(shard)
	if err != nil {
		return err
	}
	if d := m.Descriptor(); d.Keyspace != nil {
		k := proto.CloneOf(d.Keyspace)
		k.Stage = kvpb.KeyspaceStage_STAGE_DROPPING
		err = a.SetKeyspace(ctx, shard, d.Generation, k)
	}
	for err == nil && m.Descriptor().Keyspace != nil {
		if m.Stats().Locks > 0 {
			return conflict(shard, "it is a keyspace that was dropped, and an unfinished transaction has locked keys in it")
		}
		if command, due := m.SweepCommand(r.NowMs(), store.SweepPolicy{}); due {
			_, err = proposeToKeyspace(ctx, r, command)
		} else if m.Descriptor().Keyspace != nil {
			err = conflict(shard, "its keyspace cannot be swept")
		}
	}
	return err
}
