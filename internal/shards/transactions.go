package shards

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/internal/task"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/raftnode"
	"github.com/quorate-db/quorate/router"
)

const (
	tidyEvery   = time.Second
	tidyTimeout = 5 * time.Second
	// lockOld is how long a shard's oldest lock stands before its leader asks what became of the
	// transaction. Requests that wait for a lock ask much earlier.
	lockOld = 3 * time.Second
	// lockStuck is the age at which a lock is a problem to report.
	lockStuck = 30 * time.Second
	// locksAtOnce and decisionsAtOnce bound one round of a shard.
	locksAtOnce     = 100
	decisionsAtOnce = 10_000
)

// txnCleaner removes what transactions over several shards leave in the shards that this node leads:
// locks whose coordinator has failed, and decisions whose locks are gone. It has a goroutine of its
// own beside the sweeps, because it waits for other shards.
type txnCleaner struct {
	host   *raftnode.Host
	router *router.Router
	log    *slog.Logger
}

// oldestLock is the oldest lock of a shard and when this node first saw it.
type oldestLock struct {
	version kv.Version
	seen    time.Time
}

func (t *txnCleaner) run(ctx context.Context) {
	before := map[kv.ServerID]oldestLock{}
	for range task.Every(ctx, tidyEvery) {
		var round sync.WaitGroup
		now := map[kv.ServerID]oldestLock{}
		for _, r := range t.host.Replicas() {
			m, ok := r.Machine().(Machine)
			if !ok {
				continue
			}
			stats := m.Stats()
			if stats.Locks+stats.Decisions == 0 || !r.Status().LeaderReady {
				continue
			}
			oldest := before[r.ID()]
			if oldest.version != stats.Locked {
				oldest = oldestLock{stats.Locked, time.Now()}
			}
			now[r.ID()] = oldest
			if stats.Locks > 0 && time.Since(oldest.seen) >= lockOld {
				t.resolve(m)
			}
			if stats.Decisions > 0 {
				round.Go(func() { t.forget(ctx, r, m) })
			}
		}
		round.Wait()
		before = now
	}
}

// LockAge returns the age of a lock, by the shard's clock.
func LockAge(r *raftnode.Replica, lock kv.Version) time.Duration {
	return time.Duration(max(0, r.NowMs()-lock.Millis())) * time.Millisecond
}

// stuckTransaction returns the problem of a shard in which a transaction has locked keys for long,
// nil if there is none. lookup finds the shard that has not decided it.
func stuckTransaction(r *raftnode.Replica, m Machine, lookup func([]byte) (*kvpb.ShardDescriptor, bool)) *kv.Problem {
	locked := m.Stats().Locked
	if locked == 0 || !r.Status().LeaderReady || LockAge(r, locked) < lockStuck {
		return nil
	}
	p := &kv.Problem{Code: "transaction-stuck", Severity: kv.SeverityWarning, Shard: m.Shard(), SinceMs: locked.Millis(),
		Summary: "a transaction over several shards has locked keys, and its outcome cannot be determined",
		Help:    "requests for these keys wait; see which nodes are down", Command: "quorate nodes"}
	if locks, err := m.Locks(1); err == nil && len(locks) > 0 {
		if d, ok := lookup(locks[0].Anchor); ok {
			p.Summary = fmt.Sprintf("a transaction has locked keys and waits for shard %d to decide it", d.Shard)
			p.Help, p.Command = fmt.Sprintf("requests for these keys wait; shard %d needs a majority of its replicas", d.Shard), "quorate shards"
		}
	}
	return p
}

// resolve has the router find out what became of the transactions with the oldest locks.
func (t *txnCleaner) resolve(m Machine) {
	locks, err := m.Locks(locksAtOnce)
	if err != nil {
		t.log.Warn("cannot list the locks", "shard", m.Shard(), "err", err)
		return
	}
	t.router.Resolve(locks)
}

// forget removes the decisions whose locks are gone.
func (t *txnCleaner) forget(ctx context.Context, r *raftnode.Replica, m Machine) {
	ctx, cancel := context.WithTimeout(ctx, tidyTimeout)
	defer cancel()
	decisions, err := m.Decisions(decisionsAtOnce)
	if err != nil {
		t.log.Warn("cannot list the decisions", "shard", m.Shard(), "err", err)
		return
	}
	gone := t.router.Forgettable(ctx, decisions)
	if len(gone) == 0 {
		return
	}
	data, err := proto.Marshal(&kvpb.Command{Kind: kvpb.CommandKind_COMMAND_SWEEP, Sweep: &kvpb.SweepArgs{Forget: gone, MaxItems: 1}})
	if err == nil {
		_, err = r.ProposeAfter(ctx, data, 1, 0)
	}
	if err != nil {
		// The next round, or the next leader, tries again.
		t.log.Debug("decisions are not forgotten yet", "shard", m.Shard(), "err", err)
	}
}
