package kv

// Level is what the nodes of a cluster may store and send. Each release knows the levels up to
// its LevelNewest. A cluster's level rises only when all its nodes know the new one, and it never
// falls. Until then a newer release writes nothing that the older one cannot read, so a node can
// go back (docs/upgrades.md).
//
// Level n allows log entries up to format n (EntryFormat).
type Level uint32

// The levels. A new cluster starts at LevelNewest.
const (
	Level1 Level = 1 // keys, batches, and transactions in one shard
	Level2 Level = 2 // transactions over several shards, watches, locks and backups
	Level3 Level = 3 // node.json records the level, and older releases refuse the data directory
	Level4 Level = 4 // docs/upgrades.md lists what it adds
	Level5 Level = 5 // likewise

	LevelNewest = Level5
)
