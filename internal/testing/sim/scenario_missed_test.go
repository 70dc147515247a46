package sim

import (
	"context"
	"time"

	"github.com/quorate-db/quorate/internal/testing/simnet"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/peer"
)

func init() {
	scenarios = append(scenarios,
		scenario{"away-during-a-split-and-a-move", Config{Nodes: 4, Shards: 1, Groups: 2, ChangeEvery: time.Second}, awayDuringSplitAndMove},
		scenario{"new-leader-lost-before-its-report", Config{Shards: 1, Groups: 2, LogKept: 1, ChangeEvery: time.Second}, lostBeforeReport},
		scenario{"addition-that-is-lost", Config{Nodes: 4, Shards: 1, Groups: 1, ChangeEvery: time.Second}, lostAddition})
}

// awayDuringSplitAndMove: a node is down while a shard is split and its replica of the parent is
// moved away. When it returns, its replica of the new shard is empty. Then the leader of the new
// shard is lost, and one of the other two must lead.
func awayDuringSplitAndMove(s *stage) {
	s.fill(20)
	err := s.stopAutomaticMoves()
	if err != nil {
		s.watch.violation("settings: %v", err)
		return
	}
	_, followers, spare := s.cast()
	away := followers[0]
	old := s.replica(away).ID()
	away.Crash(simnet.Lost, 0, nil)
	s.split(onlyShard, half)
	s.move(onlyShard, away, spare)
	err = eventually(func(ctx context.Context) error { return s.moved(ctx, s.leaderOf(onlyShard), spare.ID(), old) })
	if err != nil {
		s.watch.violation("the move: %v", err)
		return
	}
	child := s.child()
	// The leaders of both shards could still send it what it has missed.
	s.net.SetFilter(func(_, to kv.NodeID, m peer.Method, req []byte) bool {
		return to != away.ID() || m != peer.MethodAppendEntries && m != peer.MethodSnapshotChunk || isOf(req, kv.MetaShard)
	})
	if err := away.Start(); err != nil {
		s.watch.violation("start: %v", err)
		return
	}
	err = s.await(settleWithin, 50*time.Millisecond, func() string {
		r, there := away.server().Host().Replica(child)
		if !there || len(r.Status().Members) > 0 {
			return away.name + " has no empty replica of the new shard"
		}
		return ""
	})
	if err != nil {
		s.watch.violation("%v", err)
		return
	}
	if err := s.writeTo(spare, 1, "before", 10*time.Second); err != nil {
		s.watch.violation("a write before the leader is lost: %v", err)
	}
	s.leaderOf(child).Crash(simnet.Lost, 0, nil)
	s.net.SetFilter(nil)
	if err := s.writeTo(spare, 1, "after", 30*time.Second); err != nil {
		s.watch.violation("two of three members run without a leader: %v\n%s", err, s.describe())
	}
}

// lostBeforeReport: a node is down while a shard is split, and the leader of both halves is lost before
// the meta shard has heard of the new one. The node that was away then receives the parent as a
// snapshot, so it does not see the split either. The new shard still has two of three members.
func lostBeforeReport(s *stage) {
	s.fill(20)
	leader, others := s.leader()
	away, other := others[0], others[1]
	away.Crash(simnet.Lost, 0, nil)
	s.fill(600) // more than the log keeps
	child := func() bool { return len(other.server().Host().Replicas()) > 2 }
	s.net.SetFilter(func(_, _ kv.NodeID, m peer.Method, req []byte) bool {
		return m != peer.MethodAppendEntries || !isOf(req, kv.MetaShard) || !child()
	})
	err := eventually(func(ctx context.Context) error {
		_, err := leader.server().Control().Split(ctx, onlyShard, half)
		return err
	})
	if err == nil {
		err = s.await(settleWithin, time.Millisecond, func() string {
			if !child() {
				return other.name + " has no replica of the new shard"
			}
			return ""
		})
	}
	if err != nil {
		s.watch.violation("the split: %v", err)
		return
	}
	leader.Crash(simnet.Lost, 0, nil)
	s.net.SetFilter(nil)
	if len(s.state().Shards()) > 1 {
		s.watch.violation("the meta shard knows the new shard already")
	}
	if err := away.Start(); err != nil {
		s.watch.violation("start: %v", err)
		return
	}
	if err := s.writeTo(other, 1, "after", time.Minute); err != nil {
		s.watch.violation("two of three members run without a leader: %v\n%s", err, s.describe())
	}
}

// lostAddition: a leader adds a replica, and is lost when only that replica knows. The next leader has
// never heard of it, and the move is cancelled. The replica believes that it is a member, and must be
// destroyed nevertheless.
func lostAddition(s *stage) {
	s.fill(20)
	if err := s.stopAutomaticMoves(); err != nil {
		s.watch.violation("settings: %v", err)
		return
	}
	leader, followers, spare := s.cast()
	member := func() bool {
		r, ok := spare.server().Host().Replica(onlyShard)
		return ok && len(r.Status().Members) > 3
	}
	s.net.SetFilter(func(from, to kv.NodeID, m peer.Method, req []byte) bool {
		_, arrived := spare.server().Host().Replica(onlyShard)
		return !arrived || from != leader.ID() || to == spare.ID() || m != peer.MethodAppendEntries || !isOf(req, onlyShard)
	})
	var op kv.Operation
	err := eventually(func(ctx context.Context) (err error) {
		op, err = spare.server().Control().Move(ctx, onlyShard, followers[0].ID(), spare.ID())
		return err
	})
	if err == nil {
		err = s.await(settleWithin, time.Millisecond, func() string {
			if !member() {
				return spare.name + " does not believe that it is a member"
			}
			return ""
		})
	}
	if err != nil {
		s.watch.violation("the move: %v", err)
		return
	}
	leader.Crash(simnet.Lost, 0, nil)
	s.net.SetFilter(func(_, _ kv.NodeID, _ peer.Method, req []byte) bool { return !isOf(req, onlyShard) }) // no leader before the end of the move
	err = eventually(func(ctx context.Context) error {
		_, err := spare.server().Control().Cancel(ctx, op.ID)
		return err
	})
	if err != nil {
		s.watch.violation("cancel: %v", err)
	}
	s.net.SetFilter(nil)
	err = s.await(settleWithin, 50*time.Millisecond, func() string {
		if _, there := spare.server().Host().Replica(onlyShard); there {
			return "the replica that no leader knows is still there"
		}
		return ""
	})
	if err != nil {
		s.watch.violation("%v\n%s", err, s.describe())
	}
}

// stopAutomaticMoves leaves all replicas where they are until a move is ordered: on silent nodes, and
// where nodes hold different numbers of them.
func (s *stage) stopAutomaticMoves() error {
	return eventually(func(ctx context.Context) error {
		return reconfigure(ctx, s.nodes[0].server().Control(), func(c *kv.ClusterConfig) { c.DeadGrace, c.AutoBalance = kv.Duration(time.Hour), false })
	})
}

// child returns the shard that was split off the only one.
func (s *stage) child() kv.ShardID {
	for _, h := range s.state().Shards() {
		if id := kv.ShardID(h.Current.Shard); id != onlyShard {
			return id
		}
	}
	panic("there is one shard only")
}

// leaderOf waits for the leader of a shard and returns it.
func (s *stage) leaderOf(shard kv.ShardID) *Node {
	for {
		for _, n := range s.nodes {
			if running := n.server(); running != nil {
				if r, ok := running.Host().Replica(shard); ok && r.Status().LeaderReady {
					return n
				}
			}
		}
		time.Sleep(10 * time.Millisecond)
	}
}
