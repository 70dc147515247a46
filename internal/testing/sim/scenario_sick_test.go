package sim

import (
	"time"

	"github.com/quorate-db/quorate/internal/testing/simnet"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/peer"
)

func init() {
	five, three := Config{Nodes: 5, Shards: 3}, Config{Shards: 3}
	scenarios = append(scenarios,
		scenario{"link-cut-to-a-follower", three, cutToFollower},
		scenario{"link-cut-to-a-node-without-a-replica", five, cutToOther},
		scenario{"link-cut-one-way", five, cutOneWay},
		scenario{"link-that-takes-seconds", three, slowLinkToFollower},
		scenario{"link-to-only-one-follower", five, onlyOneLink(onlyShard)},
		scenario{"link-to-only-one-follower-of-the-meta-shard", five, onlyOneLink(kv.MetaShard)},
		scenario{"disk-of-a-leader-takes-2s", five, slowDiskOf(onlyShard, 2*time.Second)},
		scenario{"disk-of-a-leader-takes-300ms", three, slowDiskOf(onlyShard, 300*time.Millisecond)},
		scenario{"disk-of-the-meta-leader-takes-2s", three, slowDiskOf(kv.MetaShard, 2*time.Second)},
		scenario{"disk-of-a-leader-hangs", three, hungDisk(true)},
		scenario{"disk-of-a-follower-hangs", five, hungDisk(false)},
		scenario{"disks-are-all-slow", three, allDisksSlow},
		scenario{"ready-although-a-shard-is-lost", Config{Nodes: 5, Shards: 8}, readyWithLostShard},
		scenario{"ready-only-with-a-way-to-the-leader", five, unreadyWithoutLeader},
	)
}

// faultLasts is longer than the planner rests between two transfers of a shard's leadership.
const faultLasts = 25 * time.Second

// endure sends requests through all nodes while a fault begins and lasts, and checks their speed.
func (s *stage) endure(fault func()) {
	time.Sleep(6 * time.Second) // the planner balances the leaders
	t := s.startTraffic(s.members()...)
	time.Sleep(time.Second + time.Duration(s.rng(77).Int64N(int64(time.Second))))
	began := s.now()
	fault()
	time.Sleep(faultLasts)
	s.endTraffic(t, began)
}

// endureLink breaks a link of a shard's leader.
func (s *stage) endureLink(choose func(followers, others []*Node) *Node, fault func(a, b kv.NodeID)) {
	var a, b *Node
	s.endure(func() {
		leader, followers, others := s.roles(onlyShard)
		a, b = leader, choose(followers, others)
		fault(a.ID(), b.ID())
	})
	s.wantReady(true, s.members()...)
	for _, n := range s.members() {
		s.wantProblems(n, "node-unreachable", a, b)
	}
	s.wantNoLeaders(a)
	s.wantNoLeaders(b)
}

func aFollower(followers, _ []*Node) *Node { return followers[0] }

func cutToFollower(s *stage) {
	s.endureLink(aFollower, func(a, b kv.NodeID) { s.net.CutBoth(a, b, true) })
}

func cutToOther(s *stage) {
	s.endureLink(func(_, others []*Node) *Node { return others[0] }, func(a, b kv.NodeID) { s.net.CutBoth(a, b, true) })
}

func cutOneWay(s *stage) {
	s.endureLink(aFollower, func(a, b kv.NodeID) { s.net.Cut(b, a, true) })
}

func slowLinkToFollower(s *stage) {
	s.endureLink(aFollower, func(a, b kv.NodeID) { s.net.SetLink(a, b, simnet.Link{DelayMin: 2 * time.Second}) })
}

// onlyOneLink: a shard's leader reaches one of its followers, and no other node.
func onlyOneLink(shard kv.ShardID) func(*stage) {
	return func(s *stage) {
		var sick *Node
		s.endure(func() {
			leader, followers, _ := s.roles(shard)
			sick = leader
			for _, n := range s.without(leader, followers[0]) {
				s.net.CutBoth(leader.ID(), n.ID(), true)
			}
		})
		for _, n := range s.members() {
			s.wantProblems(n, "node-unreachable", sick)
		}
		s.wantNoLeaders(sick)

		s.net.SetAll(s.calm())
		time.Sleep(40 * time.Second)
		s.wantNoLeaders(sick) // the links may break again
	}
}

// slowDiskOf: every sync of a shard's leader takes long.
func slowDiskOf(shard kv.ShardID, sync time.Duration) func(*stage) {
	return func(s *stage) {
		var sick *Node
		s.endure(func() {
			sick, _, _ = s.roles(shard)
			sick.SlowDisk(sync)
		})
		s.wantProblems(sick, "disk-slow", sick)
		s.wantNoLeaders(sick)
		s.wantReady(true, s.without(sick)...)

		sick.SlowDisk(0)
		time.Sleep(40 * time.Second)
		s.wantNoLeaders(sick)
	}
}

// hungDisk: the disk of a shard's leader or follower returns from no write.
func hungDisk(leads bool) func(*stage) {
	return func(s *stage) {
		var sick *Node
		s.endure(func() {
			leader, followers, _ := s.roles(onlyShard)
			if sick = followers[0]; leads {
				sick = leader
			}
			sick.Stall(true)
		})
		s.wantProblems(s.without(sick)[0], "disk-slow", sick)
		s.wantReady(false, sick)
		s.wantReady(true, s.without(sick)...)
		sick.Stall(false)
	}
}

// allDisksSlow: no node is better than another, so no leader moves.
func allDisksSlow(s *stage) {
	time.Sleep(15 * time.Second)
	leader, _, _ := s.roles(onlyShard)
	term := s.replica(leader).Status().Term
	for _, n := range s.members() {
		n.SlowDisk(300 * time.Millisecond)
	}
	s.writeMany(leader, 40)
	if now := s.replica(leader).Status().Term; now != term {
		s.watch.violation("the term went from %d to %d", term, now)
	}
	if alarm := s.falseAlarm(); alarm != "" {
		s.watch.violation("%s", alarm)
	}
}

// readyWithLostShard: two of five nodes die, and with them the majority of some shards. No other node
// would serve better than any that is left, also after one of them has restarted.
func readyWithLostShard(s *stage) {
	leader, followers, others := s.roles(onlyShard)
	left := append(others, followers[1])
	leader.Crash(simnet.Killed, 100, nil)
	followers[0].Crash(simnet.Lost, 100, nil)
	time.Sleep(4 * time.Second)
	for range 10 {
		s.wantReady(true, left...)
		time.Sleep(time.Second)
	}
	followers[1].Crash(simnet.Killed, 100, nil)
	if err := followers[1].Start(); err != nil {
		s.watch.violation("start: %v", err)
	}
	time.Sleep(20 * time.Second)
	s.wantReady(true, left...)
}

// unreadyWithoutLeader: a node has no way to a shard's leader, not even through another node.
func unreadyWithoutLeader(s *stage) {
	time.Sleep(6 * time.Second)
	metaLeader, _, _ := s.roles(kv.MetaShard)
	var leader, far *Node
	for shard := onlyShard; far == nil; shard++ {
		l, _, others := s.roles(shard)
		for _, n := range others {
			if l != metaLeader && n != metaLeader {
				leader, far = l, n
			}
		}
	}
	// The link between the two is cut, and no ping is passed on.
	s.net.SetFilter(func(from, to kv.NodeID, m peer.Method, _ []byte) bool {
		return from != far.ID() || to != leader.ID() && m != peer.MethodRelayControl
	})
	time.Sleep(8 * time.Second)
	s.wantReady(false, far)
	s.wantReady(true, s.without(far)...)
	s.net.SetFilter(nil)
}
