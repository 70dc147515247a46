package sim

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/quorate-db/quorate/internal/testing/simnet"
	"github.com/quorate-db/quorate/kv"
)

func init() {
	apart := func(nodes, zones int, ms time.Duration) Config {
		return Config{Nodes: nodes, Zones: zones, Apart: ms * time.Millisecond, Shards: 1, Groups: 1, SyncLag: time.Millisecond}
	}
	reshaped := apart(4, 4, 400)
	reshaped.Shards, reshaped.ChangeEvery = 2, time.Hour
	many := apart(3, 3, 220)
	many.Shards = 6
	scenarios = append(scenarios,
		scenario{"distant-round-trips-at-220ms", apart(3, 3, 220), countRoundTrips},
		scenario{"distant-round-trips-at-400ms", apart(3, 3, 400), countRoundTrips},
		scenario{"distant-reads-of-several-shards", many, readSeveralShards},
		scenario{"distant-and-healthy", apart(5, 3, 400), distantAndHealthy},
		scenario{"distant-failover", apart(3, 3, 400), distantFailover},
		scenario{"distant-merge-split-and-move", reshaped, distantShapes},
	)
}

// rest lets the planner finish, on links that keep the order of messages as TCP does.
func (s *stage) rest() {
	s.net.SetAll(simnet.Link{})
	time.Sleep(40 * time.Second)
}

// wantTrips checks the median time of a request, which so many clients send at odd moments.
func (s *stage) wantTrips(what string, most float64, clients int, request func(i int) error) {
	const each = 9
	took := make([]time.Duration, clients*each)
	var wg sync.WaitGroup
	for c := range clients {
		wg.Go(func() {
			rng := s.rng(uint64(900 + c))
			for i := c * each; i < (c+1)*each; i++ {
				time.Sleep(time.Duration(rng.Int64N(int64(s.config.Apart))))
				began := time.Now()
				if err := request(i); err != nil {
					s.watch.violation("%s: %v", what, err)
				}
				took[i] = time.Since(began)
			}
		})
	}
	wg.Wait()
	slices.Sort(took)
	if trips := float64(took[len(took)/2]) / float64(s.config.Apart); trips > most {
		s.watch.violation("%s takes %.2f round trips, want at most %.2f", what, trips, most)
	}
}

func getThrough(n *Node, opts kv.ReadOptions) func(int) error {
	return func(int) error {
		_, err := n.server().Router().Get(context.Background(), []byte(keyOf(0, 0, 0)), opts)
		return err
	}
}

func countRoundTrips(s *stage) {
	s.rest()
	leader, followers, _ := s.roles(onlyShard)
	s.wantTrips("a put among others", 1.1, 6, func(i int) error { return s.write(leader, fmt.Sprint("v", i), 5*time.Second) })
	s.wantTrips("a get at the leader", 1.1, 1, getThrough(leader, kv.ReadOptions{}))
	s.wantTrips("a get at a follower", 1.1, 1, getThrough(followers[0], kv.ReadOptions{}))
	for _, n := range leader.server().Control().Nodes(context.Background()) {
		if trip := leader.server().Control().RoundTrip(n.ID); n.ID != leader.ID() && trip != s.config.Apart {
			s.watch.violation("the round trip to %s is reported as %s", n.Name, trip)
		}
	}
}

// readSeveralShards: reads of different shards that one node leads do not wait for each other.
func readSeveralShards(s *stage) {
	s.rest()
	leader, _, _ := s.roles(onlyShard)
	s.wantTrips("a get of every shard at once", 1.1, 1, func(int) error {
		errs := make([]error, s.config.Shards)
		var wg sync.WaitGroup
		for shard := range errs {
			wg.Go(func() {
				_, errs[shard] = leader.server().Router().Get(context.Background(), []byte(keyOf(shard, 0, 0)), kv.ReadOptions{})
			})
		}
		wg.Wait()
		return errors.Join(errs...)
	})
}

// distantAndHealthy: distance alone causes no election and no problem, and every zone has a copy for
// stale reads.
func distantAndHealthy(s *stage) {
	s.rest()
	terms := func() (sum uint64) {
		for _, n := range s.members() {
			for _, r := range n.server().Host().Replicas() {
				sum += r.Status().Term
			}
		}
		return sum
	}
	before := terms()
	for range 6 {
		time.Sleep(10 * time.Second)
		if alarm := s.falseAlarm(); alarm != "" {
			s.watch.violation("%s", alarm)
		}
	}
	if now := terms(); now != before {
		s.watch.violation("the sum of all terms went from %d to %d", before, now)
	}
	for _, n := range s.members() {
		s.wantTrips("a stale get at "+n.name, 0.1, 1, getThrough(n, kv.ReadOptions{Consistency: kv.Stale}))
	}
}

func distantFailover(s *stage) {
	s.rest()
	leader, followers, _ := s.roles(onlyShard)
	leader.Crash(simnet.Lost, 100, nil)
	if err := s.write(followers[0], "after", kv.RequestTimeoutDefault); err != nil {
		s.watch.violation("a write after the loss of the leader: %v", err)
	}
	if err := leader.Start(); err != nil {
		s.watch.violation("start: %v", err)
	}
}

func distantShapes(s *stage) {
	s.rest()
	control := s.Node(0).server().Control()
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	defer cancel()
	await := func(op kv.Operation, err error) {
		for err == nil && op.State == kv.OperationRunning {
			time.Sleep(time.Second)
			op, err = control.Operation(ctx, op.ID)
		}
		if err != nil || op.State != kv.OperationDone {
			s.watch.violation("%+v: %v", op, err)
		}
	}
	await(control.Merge(ctx, onlyShard))
	s.rest()
	await(control.Split(ctx, onlyShard, []byte("s01")))
	s.rest()
	leader, _, others := s.roles(onlyShard)
	await(control.Move(ctx, onlyShard, leader.ID(), others[0].ID()))
}
