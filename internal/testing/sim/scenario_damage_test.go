package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorate-db/quorate/internal/testing/simnet"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

func init() {
	one := Config{Shards: 1, Groups: 1}
	scenarios = append(scenarios,
		scenario{"leader-reads-a-bad-block", one, func(s *stage) { badBlocks(s, 1, false) }},
		scenario{"leader-writes-over-a-bad-block", one, func(s *stage) { badBlocks(s, 1, true) }},
		scenario{"two-replicas-write-over-bad-blocks", one, func(s *stage) { badBlocks(s, 2, true) }},
		scenario{"all-replicas-have-a-bad-block", one, noWholeCopy},
		scenario{"database-cannot-be-opened", Config{Shards: 3, Groups: 1}, lostDatabase},
		scenario{"checks-find-a-bad-block", one, checksFindDamage},
		scenario{"check-finds-a-replica-that-differs", one, replicaDiffers},
		scenario{"disk-put-back-while-others-are-away", one, diskPutBack},
		scenario{"disk-and-clock-put-back", one, diskAndClockPutBack},
		scenario{"disk-put-back-before-a-replica-came", Config{Nodes: 4, Shards: 1, Groups: 1, ChangeEvery: time.Second}, replicaForgotten},
		scenario{"disk-put-back-before-a-move", Config{Nodes: 4, Shards: 1, Groups: 1, ChangeEvery: time.Second}, diskPutBackBeforeMove},
		scenario{"all-disks-put-back", one, allDisksPutBack},
		scenario{"node-keeps-restarting", Config{Nodes: 4, Shards: 1, Groups: 1, ChangeEvery: time.Second}, keepsRestarting},
	)
}

const bulkKeys = 60

func bulkKey(i int) []byte { return fmt.Appendf(nil, "s00/bulk/%02d", i) }

// putBulk writes keys that fill many blocks, each within 5 s. The values are random, or the blocks
// would be compressed to nothing.
func (s *stage) putBulk(n *Node) {
	for i := range bulkKeys {
		value := make([]byte, 2000)
		_, _ = rand.NewChaCha8([32]byte{byte(i)}).Read(value)
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		_, err := n.server().Router().Txn(ctx, &kvpb.Txn{Then: []*kvpb.Op{{Kind: kvpb.OpKind_OP_PUT, Key: bulkKey(i), Value: value}}}, nil)
		cancel()
		if err != nil {
			s.watch.violation("put %s through %s: %v", bulkKey(i), n.name, err)
			return
		}
	}
}

// unreadable returns the errors of reading the keys of putBulk, each within 5 s.
func (s *stage) unreadable(n *Node) (errs []error) {
	for i := range bulkKeys {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		got, err := n.server().Router().Get(ctx, bulkKey(i), kv.ReadOptions{})
		cancel()
		if err != nil {
			errs = append(errs, err)
		} else if len(got.Item.GetValue()) != 2000 {
			s.watch.violation("%s is gone at %s", bulkKey(i), n.name)
		}
	}
	return errs
}

func (s *stage) wantBulk(n *Node) {
	if errs := s.unreadable(n); len(errs) > 0 {
		s.watch.violation("%d reads through %s fail: %v", len(errs), n.name, errs[0])
	}
}

func (s *stage) expect(err error) {
	if err != nil {
		s.watch.violation("%v", err)
	}
}

// spoilStopped damages a node's table while its process is down, so that no cache hides the damage.
func (s *stage) spoilStopped(n *Node, at float64) {
	time.Sleep(time.Second) // it has applied everything
	n.snapshotAll()
	n.Crash(simnet.Killed, 100, nil)
	s.expect(n.Spoil(at))
	s.expect(n.Start())
	time.Sleep(2 * time.Second)
}

// makeLeader returns when a node leads the only shard.
func (s *stage) makeLeader(n *Node) {
	s.until(n.name+" to lead", time.Second, func() bool {
		leader, _ := s.leader()
		if leader != n {
			s.replica(n).Stand()
		}
		return leader == n
	})
}

// checkNow runs a check of all nodes, and returns what it found and what it skipped.
func (s *stage) checkNow(n *Node) (damage, skipped []string) {
	for begin := true; ; begin = false {
		checks, err := n.server().CheckData(context.Background(), begin)
		s.expect(err)
		if !slices.ContainsFunc(checks, func(c kv.NodeCheck) bool { return c.Running }) {
			for _, c := range checks {
				damage, skipped = append(damage, c.Damage...), append(skipped, c.Skipped...)
			}
			return damage, skipped
		}
		time.Sleep(200 * time.Millisecond)
	}
}

// wantRepaired checks that so many nodes report a repair, and that a check finds nothing afterwards.
func (s *stage) wantRepaired(count int) {
	s.wantReported(s.nodes[0], "disk-damaged", count)
	s.wantReported(s.nodes[0], "replica-damaged", 0)
	time.Sleep(3 * time.Second)
	if damage, skipped := s.checkNow(s.nodes[0]); len(damage)+len(skipped) > 0 {
		s.watch.violation("after the repair, a check finds %q and skips %q", damage, skipped)
	}
}

// badBlocks: the leader, and perhaps a follower, have a bad block with the same keys. Requests for them
// must succeed, and no process may end.
func badBlocks(s *stage, count int, write bool) {
	s.expect(s.stopAutomaticMoves())
	s.putBulk(s.nodes[0])
	for _, n := range s.nodes[:count] {
		s.spoilStopped(n, 0.5)
	}
	s.makeLeader(s.nodes[0])
	if write {
		s.putBulk(s.nodes[0])
	}
	s.wantBulk(s.nodes[0])
	s.wantRepaired(count)
}

// noWholeCopy: no replica can be rebuilt. Each must keep what it has and serve it.
func noWholeCopy(s *stage) {
	s.putBulk(s.nodes[0])
	for _, n := range s.nodes {
		s.spoilStopped(n, 0.5)
	}
	if damage, _ := s.checkNow(s.nodes[0]); len(damage) < len(s.nodes) {
		s.watch.violation("the check finds only %q", damage)
	}
	time.Sleep(3 * time.Minute)
	errs := s.unreadable(s.nodes[0])
	if len(errs) == 0 || len(errs) > bulkKeys/10 || kv.CodeOf(errs[0]) != kv.CodeCorrupt {
		s.watch.violation("%d of %d keys cannot be read: %v", len(errs), bulkKeys, errs)
	}
	if found := s.reported(s.nodes[0], "replica-damaged"); len(found) != len(s.nodes) || found[0].Severity != kv.SeverityCritical {
		s.watch.violation("problems: %+v", found)
	}
	// With one whole copy, the others are rebuilt.
	s.nodes[0].Crash(simnet.Killed, 100, nil)
	s.expect(s.nodes[0].Spoil(0.5)) // undoes the first
	s.expect(s.nodes[0].Start())
	s.wantRepaired(2)
}

// lostDatabase: a node's database cannot be opened.
func lostDatabase(s *stage) {
	s.putBulk(s.nodes[0])
	sick := s.nodes[1]
	s.spoilStopped(sick, 1)
	s.wantBulk(sick)
	s.wantRepaired(1)
	names, err := sick.disk.mem.List("/var/data")
	if s.expect(err); slices.ContainsFunc(names, func(name string) bool { return strings.Contains(name, "damaged") }) {
		s.watch.violation("the damaged database is still there: %q", names)
	}
}

// checksFindDamage: no request meets the damage, and caches hide it. A check that is asked for finds it,
// and so does that in the background.
func checksFindDamage(s *stage) {
	s.putBulk(s.nodes[0])
	time.Sleep(time.Second)
	for _, n := range s.nodes {
		n.snapshotAll()
		s.wantBulk(n)
	}
	s.expect(s.nodes[1].Spoil(0.5))
	time.Sleep(21 * time.Minute)
	s.wantReported(s.nodes[0], "disk-damaged", 1)
	s.expect(s.nodes[2].Spoil(0.5))
	if damage, _ := s.checkNow(s.nodes[0]); len(damage) == 0 {
		s.watch.violation("the check finds nothing")
	}
	s.wantRepaired(2)
}

// replicaDiffers: a replica holds another value than the others, with valid checksums, as after a flipped
// bit in memory. It is even the leader.
func replicaDiffers(s *stage) {
	s.expect(s.stopAutomaticMoves())
	s.putBulk(s.nodes[0])
	leader, others := s.leader()
	wrong := others[0]
	wrong.spoiled.Store(true)
	time.Sleep(time.Second)
	// It applies something else under the indexes of the next entries.
	s.net.Isolate(wrong.ID(), true)
	machine := s.replica(wrong).Machine()
	at := machine.Applied()
	s.writeMany(leader, 1)
	for at.Index < s.replica(leader).Machine().Applied().Index {
		at.Index++
		_, err := machine.Apply([]kv.Entry{{Index: at.Index, Term: at.Term}})
		s.expect(err)
	}
	s.net.SetAll(s.calm())
	time.Sleep(3 * time.Second)
	s.makeLeader(wrong)
	if damage, _ := s.checkNow(leader); len(damage) != 1 || !strings.Contains(damage[0], wrong.name+" differs") {
		s.watch.violation("the check finds %q", damage)
	}
	s.wantRepaired(1)
}

// putBackAfterWrites: one node misses writes. Then the other two end, and one of them gets an old
// copy of its disk. It returns these three. seen is how long the first still runs after the copy.
func (s *stage) putBackAfterWrites(seen time.Duration) (lagging, restored, whole *Node) {
	lagging, restored, whole = s.nodes[0], s.nodes[1], s.nodes[2]
	time.Sleep(10 * time.Second)
	old := restored.CopyDisk()
	time.Sleep(seen)
	lagging.Crash(simnet.Killed, 100, nil)
	time.Sleep(10 * time.Second)
	s.putBulk(whole)
	whole.Crash(simnet.Killed, 100, nil)
	restored.PutBack(old)
	s.expect(lagging.Start())
	s.expect(restored.Start())
	time.Sleep(30 * time.Second)
	s.expect(whole.Start())
	return lagging, restored, whole
}

// diskPutBack: the node that lags knows that the copy is old. The two must wait for the third.
func diskPutBack(s *stage) {
	lagging, restored, _ := s.putBackAfterWrites(20 * time.Second)
	s.wantBulk(restored)
	s.wantReported(lagging, "node-restored", 1)
	if found := s.reported(lagging, "node-restored"); len(found) == 1 && found[0].Severity != kv.SeverityWarning {
		s.watch.violation("nothing was lost, but: %+v", found[0])
	}
}

// diskAndClockPutBack: by its clock, the copy starts before the run that it lacks. It is still the old one.
func diskAndClockPutBack(s *stage) {
	n := s.nodes[0]
	old := n.CopyDisk()
	time.Sleep(time.Minute)
	n.Crash(simnet.Killed, 100, nil)
	s.expect(n.Start())
	time.Sleep(20 * time.Second)
	n.PutBack(old)
	n.Clock(-time.Hour)
	s.expect(n.Start())
	s.wantReported(s.nodes[1], "node-restored", 1)
}

// diskPutBackBeforeMove: the copy does not know the only other voter that has the newest writes. It must
// wait for that one all the same.
func diskPutBackBeforeMove(s *stage) {
	s.expect(s.stopAutomaticMoves())
	lagging, followers, others := s.roles(onlyShard)
	restored, removed, added := followers[0], followers[1], others[0]
	old := restored.CopyDisk()
	time.Sleep(20 * time.Second)
	removed.Crash(simnet.Killed, 100, nil)
	s.expect(eventually(func(ctx context.Context) error {
		_, err := lagging.server().Control().Move(ctx, onlyShard, removed.ID(), added.ID())
		return err
	}))
	time.Sleep(20 * time.Second)
	lagging.Crash(simnet.Killed, 100, nil)
	time.Sleep(10 * time.Second)
	s.putBulk(added)
	added.Crash(simnet.Killed, 100, nil)
	restored.PutBack(old)
	for _, n := range []*Node{removed, lagging, restored} {
		s.expect(n.Start())
	}
	time.Sleep(30 * time.Second)
	s.expect(added.Start())
	s.wantBulk(restored)
}

// replicaForgotten: a founding member of a shard leaves it and returns. Its disk is put back to the time
// in between, and it must get its replica again.
func replicaForgotten(s *stage) {
	s.expect(s.stopAutomaticMoves())
	_, followers, others := s.roles(onlyShard)
	n, spare := followers[0], others[0]
	move := func(from, to *Node) {
		s.order("a move", func(ctx context.Context, via admin) (kv.Operation, error) {
			return via.Move(ctx, onlyShard, from.ID(), to.ID())
		})
		time.Sleep(20 * time.Second)
	}
	move(n, spare)
	n.snapshotAll() // so that it does not replay the next move as if that were new
	old := n.CopyDisk()
	move(spare, n)
	for _, other := range s.nodes {
		s.writeMany(other, 1)
		other.snapshotAll()
	}
	n.PutBack(old)
	s.expect(n.Start())
	s.expect(s.AwaitWhole(time.Minute))
}

// If no node that runs can know that a copy is old, writes are lost. The loss must be reported when the
// third node returns. Votes are lost too, so C1 to C5 may fail, and no other check.
func TestLossByAnOldDiskIsReported(t *testing.T) {
	simulate(t, 1, func(t trial) {
		result := t.play(scenario{config: Config{Shards: 1, Groups: 1}, play: diskPutBackUnseen})
		t.report(result, slices.DeleteFunc(result.Check(), regexp.MustCompile(`^C[1-5]:`).MatchString))
	})
}

func diskPutBackUnseen(s *stage) {
	lagging, _, _ := s.putBackAfterWrites(0)
	s.wantReported(lagging, "node-restored", 1)
	if found := s.reported(lagging, "node-restored"); len(found) == 1 && found[0].Severity != kv.SeverityCritical {
		s.watch.violation("writes were lost, but: %+v", found[0])
	}
}

// allDisksPutBack: every node gets a copy of its disk, made at different times. The cluster must
// continue from the newest.
func allDisksPutBack(s *stage) {
	first := s.nodes[0].CopyDisk()
	time.Sleep(20 * time.Second)
	second := s.nodes[1].CopyDisk()
	s.putBulk(s.nodes[0])
	time.Sleep(20 * time.Second)
	third := s.nodes[2].CopyDisk()
	time.Sleep(20 * time.Second)
	s.nodes[0].PutBack(first)
	s.nodes[1].PutBack(second)
	s.nodes[2].PutBack(third)
	for _, n := range s.nodes {
		s.expect(n.Start())
	}
	s.expect(s.AwaitWhole(30 * time.Second))
	s.wantBulk(s.nodes[0])
}

// keepsRestarting: a node ends seconds after each start, so it is never silent for long. Its replica must
// move away.
func keepsRestarting(s *stage) {
	holds := func(n *Node) bool {
		return slices.ContainsFunc(s.state().Shard(onlyShard).Current.Replicas, func(r *kvpb.ReplicaDescriptor) bool { return kv.NodeID(r.Node) == n.ID() })
	}
	sick := s.nodes[slices.IndexFunc(s.nodes, holds)]
	for range 28 {
		sick.Crash(simnet.Killed, 100, nil)
		s.expect(sick.Start())
		time.Sleep(3 * time.Second)
	}
	other := s.nodes[(sick.index+1)%len(s.nodes)]
	s.wantReported(other, "node-restarting", 1)
	if holds(sick) {
		s.watch.violation("%s still has its replica", sick.name)
	}
	time.Sleep(time.Minute)
	s.wantReported(other, "node-restarting", 0)
}
