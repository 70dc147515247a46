package shards

import (
	"maps"
	"sync"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/meta"
	"github.com/quorate-db/quorate/router"
)

// watchersReturn is how long a new leader waits for the shard's watches to reach it.
const watchersReturn = router.WatchedFor / 2

// retention decides how long a shard keeps its changes: for the setting history, and for longer while
// watches may need them. The version that a watch of a quiet range has reached is some seconds old,
// and so is the last mark that its client has. Collecting the changes of other keys above that version
// would end the watch.
type retention struct {
	history func() time.Duration // the setting; 0 = not known yet
	watched func(kv.ShardID) bool

	mu    sync.Mutex
	terms map[kv.ShardID]ledTerm
}

// ledTerm is a term in which this node leads a shard.
type ledTerm struct {
	term        uint64
	since, seen time.Time
}

// of returns the history of a shard that this node leads in a term; 0 = for ever. first is true for a
// shard's first leader since the cluster was founded, whose shard cannot have had watches.
func (k *retention) of(shard kv.ShardID, term uint64, first bool) time.Duration {
	history := k.history()
	switch {
	case history == 0, !first && k.ledFor(shard, term) < watchersReturn:
		return 0
	case k.watched(shard):
		return max(history, router.WatchedFor)
	}
	return history
}

// ledFor returns the time since the first call for a shard and term.
func (k *retention) ledFor(shard kv.ShardID, term uint64) time.Duration {
	k.mu.Lock()
	defer k.mu.Unlock()
	now := time.Now()
	if k.terms == nil {
		k.terms = map[kv.ShardID]ledTerm{}
	}
	led, known := k.terms[shard]
	if !known || led.term != term {
		maps.DeleteFunc(k.terms, func(_ kv.ShardID, t ledTerm) bool { return now.Sub(t.seen) > time.Hour })
		led = ledTerm{term: term, since: now}
	}
	led.seen = now
	k.terms[shard] = led
	return now.Sub(led.since)
}

// historyOf returns how long a shard that this node leads keeps its changes; 0 = for ever.
func (s *sweeper) historyOf(status kv.ReplicaStatus, m Machine) time.Duration {
	return s.retention.of(m.Shard(), status.Term, status.Term <= 1 && m.Descriptor().Generation == meta.FirstShardGeneration)
}
