package sim

import (
	"fmt"
	"sync"
	"time"

	"github.com/quorate-db/quorate/internal/testing/simnet"
	"github.com/quorate-db/quorate/kv"
)

func init() {
	scenarios = append(scenarios,
		scenario{"log-cut-short-while-down", Config{Shards: 1, Groups: 1}, logCutShort},
		scenario{"install-on-a-full-disk", Config{Shards: 1, Groups: 1}, installOnFullDisk},
		scenario{"replica-comes-to-a-full-disk", Config{Nodes: 4, Shards: 1, Groups: 2, ChangeEvery: time.Second}, moveToFullDisk},
		scenario{"writes-to-a-full-disk", Config{Shards: 1, Groups: 1}, refusedOnFullDisk},
	)
}

// writeMany writes new values.
func (s *stage) writeMany(n *Node, count int) {
	for i := range count {
		if err := s.write(n, fmt.Sprint("v", i, "-", s.now()), 10*time.Second); err != nil {
			s.watch.violation("write %d: %v", i, err)
			return
		}
	}
}

// logCutShort: a follower loses the end of its log while it is down, and the leader dies while the
// third replica lags. The remaining two must not continue without acknowledged entries.
func logCutShort(s *stage) {
	leader, others := s.leader()
	cut, lagging := others[0], others[1]
	s.net.Isolate(lagging.ID(), true)
	s.writeMany(leader, 40)
	cut.CutLog(6 << 10)
	leader.Crash(simnet.Killed, 100, nil)
	s.net.Isolate(lagging.ID(), false)
	if err := cut.Start(); err != nil {
		s.watch.violation("start: %v", err)
	}
	time.Sleep(time.Second)
	if s.cutLogs() == "" {
		s.watch.violation("%s has not noticed that its log is shorter than it was", cut.name)
	}
	time.Sleep(20 * time.Second)
	for _, n := range others {
		if s.replica(n).Status().LeaderReady {
			s.watch.violation("%s leads without what was acknowledged", n.name)
		}
	}
}

// installOnFullDisk: a follower installs a snapshot while its disk is full, and loses power
// meanwhile.
func installOnFullDisk(s *stage) {
	leader, others := s.leader()
	slow := others[0]
	for round := range 8 {
		s.net.Isolate(slow.ID(), true)
		s.writeMany(leader, 100)
		leader.snapshotAll()
		others[1].snapshotAll()
		slow.NoRoom(false, round%4 > 0)
		s.net.Isolate(slow.ID(), false)
		time.Sleep(10 * time.Second)
		if round%2 == 0 {
			slow.Crash(simnet.Lost, 25*round%100, nil)
			if err := slow.Start(); err != nil {
				s.watch.violation("start: %v", err)
			}
		}
		slow.Room()
		time.Sleep(10 * time.Second)
	}
}

// moveToFullDisk: a node with a full disk takes part in a split. The new shard's replica leaves it
// before it has written the split to disk, and returns under another id. That must end when the disk
// has room again.
func moveToFullDisk(s *stage) {
	s.fill(20)
	if err := s.stopAutomaticMoves(); err != nil {
		s.watch.violation("settings: %v", err)
		return
	}
	var members []*Node
	var spare *Node
	for _, n := range s.nodes {
		if _, has := n.server().Host().Replica(onlyShard); has {
			members = append(members, n)
		} else {
			spare = n
		}
	}
	full := members[0]
	if s.replica(full).Status().LeaderReady {
		full, members[1] = members[1], full
	}
	full.NoRoom(false, false)
	s.split(onlyShard, half)
	child := onlyShard + 1
	s.move(child, full, spare)
	var returned sync.WaitGroup
	returned.Go(func() { s.move(child, members[1], full) })
	time.Sleep(10 * time.Second)
	full.Room()
	returned.Wait()
}

// refusedOnFullDisk: a leader with a full disk refuses writes, which are not applied, and another
// node takes over.
func refusedOnFullDisk(s *stage) {
	leader, others := s.leader()
	s.writeMany(leader, 10)
	leader.NoRoom(true, false)
	time.Sleep(time.Second) // it checks its disk from time to time
	if err := s.write(others[0], "refused", 5*time.Second); kv.CodeOf(err) != kv.CodeStorageFull || kv.OutcomeOf(err) != kv.OutcomeNotApplied {
		s.watch.violation("a write to a full disk: %v", err)
	}
	for began := time.Now(); s.write(others[0], fmt.Sprint("after ", s.now()), 5*time.Second) != nil; time.Sleep(100 * time.Millisecond) {
		if time.Since(began) > time.Minute {
			s.watch.violation("no write for a minute although two of three disks have room")
			break
		}
	}
	time.Sleep(10 * time.Second)
	leader.Room()
}
