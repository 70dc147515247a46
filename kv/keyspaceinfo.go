package kv

import "github.com/quorate-db/quorate/kv/kvpb"

// KeyspaceInfo is a keyspace as the cluster knows it. Callers must not change what it refers to.
type KeyspaceInfo struct {
	Prefix    []byte
	Wanted    *kvpb.Keyspace     // its name and rules, and the stage that it is to reach
	Stage     kvpb.KeyspaceStage // of its shard; none while it is being created
	Shard     ShardID            // 0 until the prefix is split off
	Operation uint64             // that is changing it; 0 = none
}

// Span returns the keys of the keyspace.
func (k KeyspaceInfo) Span() Span { return Span{Start: k.Prefix, End: PrefixEnd(k.Prefix)} }

// StageName returns the word for the stage of a keyspace.
func StageName(stage kvpb.KeyspaceStage) string {
	switch stage {
	case kvpb.KeyspaceStage_STAGE_LOADING:
		return "loading"
	case kvpb.KeyspaceStage_STAGE_OPEN:
		return "open"
	case kvpb.KeyspaceStage_STAGE_DROPPING:
		return "dropping"
	}
	return "creating"
}
