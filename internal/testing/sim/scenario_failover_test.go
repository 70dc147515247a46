package sim

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/quorate-db/quorate/internal/testing/simnet"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/meta"
	"github.com/quorate-db/quorate/placement/metapb"
)

// A node fails at each step of a split and of a merge, in each of its roles. Failover may take no longer
// than at other times.
func init() {
	scenarios = append(scenarios, scenario{"leader-moves-under-load", Config{Shards: 1}, movesUnderLoad})
	config := Config{Shards: 2, ChangeEvery: time.Second}
	merging := func(stage metapb.MergeStage) func(*meta.State) bool {
		return func(s *meta.State) bool { m := s.Merge(onlyShard); return m != nil && m.Stage >= stage }
	}
	merge := func(ctx context.Context, to admin) (kv.Operation, error) { return to.Merge(ctx, onlyShard) }
	split := func(ctx context.Context, to admin) (kv.Operation, error) { return to.Split(ctx, onlyShard, half) }
	for _, step := range []reshaping{
		{"splitting", split, func(s *meta.State) bool { return len(s.Splits()) > 0 }},
		{"freezing", merge, merging(metapb.MergeStage_MERGE_FREEZING)},
		{"frozen", merge, merging(metapb.MergeStage_MERGE_FROZEN)},
	} {
		for _, leads := range []kv.ShardID{0, kv.MetaShard, onlyShard, onlyShard + 1} {
			for _, paused := range []bool{false, true} {
				name := fmt.Sprintf("failover-while-%s-leads=%d-paused=%t", step.name, leads, paused)
				scenarios = append(scenarios, scenario{name, config, func(s *stage) { failDuring(s, step, leads, paused) }})
			}
		}
	}
}

// reshaping is a moment in an operation.
type reshaping struct {
	name    string
	begin   func(context.Context, admin) (kv.Operation, error)
	reached func(*meta.State) bool
}

// failDuring kills or pauses the node that leads a shard; with 0, one that leads no data shard.
func failDuring(s *stage, step reshaping, leads kv.ShardID, paused bool) {
	time.Sleep(6 * time.Second) // the planner balances the leaders
	left, _, _ := s.roles(onlyShard)
	right, _, _ := s.roles(onlyShard + 1)
	victim := s.without(left, right)[0]
	if leads != 0 {
		victim, _, _ = s.roles(leads)
	}
	t := s.startTraffic(s.without(victim)...)
	if err := eventually(func(ctx context.Context) error {
		_, err := step.begin(ctx, left.server().Control())
		return err
	}); err != nil {
		s.watch.violation("begin: %v", err)
	}
	if err := s.await(time.Minute, time.Millisecond, func() string {
		if step.reached(s.state()) {
			return ""
		}
		return "not " + step.name
	}); err != nil {
		s.watch.violation("%v", err)
	}
	time.Sleep(s.upTo(60 * time.Millisecond))
	began := s.now()
	if paused {
		s.net.Pause(victim.ID())
	} else {
		victim.Crash(simnet.Killed, 100, nil)
	}
	time.Sleep(12 * time.Second)
	s.endTraffic(t, began)
}

// movesUnderLoad: a planned change of leaders takes a few round trips, although entries are in flight.
func movesUnderLoad(s *stage) {
	s.keepOrder()
	time.Sleep(6 * time.Second) // the planner balances the leaders
	for round := range 100 {
		time.Sleep(s.upTo(200 * time.Millisecond))
		leader, others := s.leader()
		var writers sync.WaitGroup
		for i, n := range s.nodes {
			writers.Go(func() {
				for j := range 4 {
					began := s.now()
					err := s.writeTo(n, i%s.config.Groups, fmt.Sprint("moving-", round, "-", i, "-", j), 10*time.Second)
					if took := s.now() - began; err != nil || took > 100*time.Millisecond {
						s.watch.violation("a write through %s took %s: %v", n.name, took, err)
					}
				}
			})
		}
		time.Sleep(s.upTo(5 * time.Millisecond))
		s.expect(s.replica(leader).Transfer(context.Background(), s.replica(others[0]).ID()))
		writers.Wait()
	}
}
