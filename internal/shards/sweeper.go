package shards

import (
	"context"
	"log/slog"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/internal/task"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/raftnode"
	"github.com/quorate-db/quorate/router"
	"github.com/quorate-db/quorate/store"
)

const (
	sweepEvery   = time.Second
	sweepTimeout = 5 * time.Second
	// An idle shard without a keyspace is skipped for one round for each replicasPerSkip replicas of the
	// node, up to skipsMax.
	replicasPerSkip = 256
	skipsMax        = 4
	// sweepsAtOnce bounds the commands that are under way. Shards take turns, so a large backlog does
	// not delay the other shards.
	sweepsAtOnce = 4
	// requestsKept is how long a request is remembered. A request over several shards that is
	// retried at the end of the window may take until its deadline to reach the last of them.
	requestsKept = kv.RequestIDWindow + kv.RequestTimeoutMax
	// pastInterval is how far apart the times of a pastTimes are.
	pastInterval = requestsKept / 16
)

// sweeper proposes commands that are due for each shard that this node leads: expiry, removal
// of old request ids and old versions. It is the only place where the passing of time turns
// into commands.
type sweeper struct {
	host      *raftnode.Host
	retention *retention
	log       *slog.Logger
	past      map[kv.ServerID]*pastTimes // of this node's replicas; of run
	tidier    *txnCleaner

	level       func() kv.Level
	spare       SpareSpace
	keyspaces   atomic.Int64 // how many the node has replicas of
	revocations *revocations
	revoking    sync.Map // has the ids of the replicas whose leases are being revoked

	cancel context.CancelFunc
	wg     sync.WaitGroup
}

func newSweeper(host *raftnode.Host, r *router.Router, history func() time.Duration, log *slog.Logger) *sweeper {
	return &sweeper{host: host, retention: &retention{history: history, watched: r.Watched}, log: log, past: map[kv.ServerID]*pastTimes{}, tidier: &txnCleaner{host, r, log}}
}

func (s *sweeper) start() {
	ctx, cancel := context.WithCancel(context.Background())
	s.cancel = cancel
	s.wg.Go(func() { s.run(ctx) })
	s.wg.Go(func() { s.tidier.run(ctx) })
}

func (s *sweeper) close() {
	s.cancel()
	s.wg.Wait()
}

func (s *sweeper) run(ctx context.Context) {
	slots := make(chan struct{}, sweepsAtOnce)
	var sweeping sync.Map // has the ids of the replicas that are being swept
	for range task.Every(ctx, sweepEvery) {
		past := make(map[kv.ServerID]*pastTimes, len(s.past))
		replicas := s.host.Replicas()
		keyspaces := int64(0)
		for _, r := range replicas {
			m, ok := r.Machine().(Machine)
			if !ok {
				continue
			}
			// Followers too: a new leader needs the history.
			times := s.past[r.ID()]
			if times == nil {
				times = &pastTimes{}
			}
			past[r.ID()] = times
			if k, _ := m.Keyspace(); k != nil {
				keyspaces++
			} else if times.rests(m.Applied().Index, len(replicas)) {
				continue
			}
			since := times.note(time.Now(), r.Machine().Applied().NowMs)
			if !r.Status().LeaderReady {
				continue
			}
			s.startRevoking(ctx, r, m, &times.grace)
			if _, already := sweeping.LoadOrStore(r.ID(), true); !already {
				s.wg.Go(func() {
					defer sweeping.Delete(r.ID())
					for more := true; more; <-slots {
						slots <- struct{}{}
						more = s.sweep(ctx, r, m, since, &times.optional)
					}
				})
			}
		}
		s.past = past
		s.keyspaces.Store(keyspaces)
	}
}

// sweep proposes one command if something is due, and reports whether more is. since is the shard's
// time requestsKept ago, 0 if unknown.
func (s *sweeper) sweep(ctx context.Context, r *raftnode.Replica, m Machine, since int64, optional *optionalHistory) (more bool) {
	ctx, cancel := context.WithTimeout(ctx, sweepTimeout)
	defer cancel()
	now, status, level := r.NowMs(), r.Status(), s.level()
	policy := store.SweepPolicy{
		RequestFloorMs: min(since, now-requestsKept.Milliseconds()),
		History:        s.historyOf(status, m),
	}
	spare := int64(math.MaxInt64)
	if m.Descriptor().Keyspace != nil {
		spare = s.spare(status.Members, level) / max(s.keyspaces.Load(), 1)
	}
	command, due := optional.sweepCommand(m, now, policy, spare, level)
	if !due {
		return false
	}
	if m.Descriptor().Keyspace != nil || command.Sweep.GetPassNewest() {
		result, err := proposeToKeyspace(ctx, r, command)
		if err != nil {
			s.log.Debug("sweep was not applied", "shard", m.Shard(), "err", err)
		}
		return result.GetMore()
	}
	data, err := proto.Marshal(command)
	if err != nil {
		s.log.Error("cannot encode a sweep", "shard", m.Shard(), "err", err)
		return false
	}
	answer, err := r.Propose(ctx, data, 1)
	if err != nil {
		// The next round, or the next leader, tries again.
		s.log.Debug("sweep was not applied", "shard", m.Shard(), "err", err)
		return false
	}
	var result kvpb.Result
	return proto.Unmarshal(answer, &result) == nil && result.More
}

// pastTimes remembers a shard's past times. Requests are forgotten by these and not by the
// clock alone, because a shard's time may jump: after a clock was set, or when a leader with a
// correct clock follows one whose clock was slow.
type pastTimes struct {
	times    []pastTime
	grace    leaseGrace
	optional optionalHistory // belongs to the goroutine that sweeps the shard

	applied uint64 // the shard's index in the last round
	skipped int    // rounds since the last sweep
}

// rests reports whether a round skips the shard, because the node has many and this one has applied nothing
// since the last round.
func (p *pastTimes) rests(applied uint64, replicas int) bool {
	if p.skipped++; applied != p.applied || p.skipped > min(replicas/replicasPerSkip, skipsMax) {
		p.applied, p.skipped = applied, 0
	}
	return p.skipped > 0
}

type pastTime struct {
	at time.Time // monotonic
	ms int64     // the shard's time
}

// note adds the shard's time at now, and returns its time requestsKept ago or earlier, 0 if
// unknown.
func (p *pastTimes) note(now time.Time, ms int64) int64 {
	if n := len(p.times); n == 0 || now.Sub(p.times[n-1].at) >= pastInterval {
		p.times = append(p.times, pastTime{now, ms})
	}
	for len(p.times) > 1 && now.Sub(p.times[1].at) >= requestsKept {
		p.times = p.times[1:]
	}
	if now.Sub(p.times[0].at) < requestsKept {
		return 0
	}
	return p.times[0].ms
}
