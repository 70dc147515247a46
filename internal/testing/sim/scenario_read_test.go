package sim

import (
	"context"
	"strings"
	"time"

	"github.com/quorate-db/quorate/internal/testing/faultfs"
	"github.com/quorate-db/quorate/internal/testing/simnet"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

func init() {
	one, alone := Config{Shards: 1, Groups: 1, LogKept: 8}, Config{Nodes: 1, Shards: 1, Groups: 1}
	scenarios = append(scenarios,
		scenario{"every-read-fails-once", one, everyReadFailsOnce},
		scenario{"two-databases-cannot-be-read-at-a-start", one, databasesUnreadable},
		scenario{"tables-of-the-only-copy-cannot-be-read", alone, tablesUnreadable},
		scenario{"log-of-the-only-copy-cannot-be-read", alone, logUnreadable},
		scenario{"stopped-shard-logs-no-writes", alone, stoppedShard},
	)
}

func (s *stage) restartAll() {
	for _, n := range s.nodes {
		n.Crash(simnet.Killed, 100, nil)
	}
	for _, n := range s.nodes {
		s.expect(n.Start())
	}
}

// overwrite puts a key of putBulk again, within a second.
func overwrite(n *Node, i int) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_, err := n.server().Router().Txn(ctx, &kvpb.Txn{Then: []*kvpb.Op{{Kind: kvpb.OpKind_OP_PUT, Key: bulkKey(i), Value: make([]byte, 2000)}}}, nil)
	return err
}

// overwriteUntilRefused returns the error of the first key of putBulk that cannot be put again.
func (s *stage) overwriteUntilRefused(n *Node) error {
	for i := range bulkKeys {
		if err := overwrite(n, i); err != nil {
			return err
		}
	}
	s.watch.violation("no write meets the damage")
	return nil
}

// everyReadFailsOnce: starts, checkpoints, snapshots and checks go on, and nothing counts as damaged.
func everyReadFailsOnce(s *stage) {
	for _, n := range s.nodes {
		n.FailEveryReadOnce()
	}
	lagging := s.nodes[2]
	lagging.Crash(simnet.Killed, 100, nil)
	s.putBulk(s.nodes[0])
	time.Sleep(time.Minute)
	s.nodes[0].snapshotAll()
	s.nodes[1].snapshotAll()
	s.restartAll()
	s.expect(s.AwaitWhole(time.Minute))
	s.wantBulk(lagging)
	if damage, skipped := s.checkNow(lagging); len(damage)+len(skipped) > 0 {
		s.watch.violation("a check finds %q and skips %q", damage, skipped)
	}
}

// databasesUnreadable: the errors outlast the patience of a start, so a majority puts its databases aside.
// The next start must take the states back.
func databasesUnreadable(s *stage) {
	s.putBulk(s.nodes[0])
	time.Sleep(time.Second)
	for _, n := range s.nodes {
		n.snapshotAll()
	}
	for _, n := range s.nodes[1:] {
		n.FailReads(faultfs.PathGlob("MANIFEST*").And(func(op faultfs.Op) bool { return strings.HasPrefix(op.Path, engineDir) && op.Kind == faultfs.OpRead }))
	}
	s.restartAll()
	time.Sleep(20 * time.Second)
	for _, n := range s.nodes[1:] {
		if role := s.replica(n).Status().Role; role != kv.RoleStopped {
			s.watch.violation("%s is %s without its database", n.name, role)
		}
		n.FailReads(nil)
	}
	s.restartAll()
	s.wantBulk(s.nodes[1])
}

// tablesUnreadable: a write stops the shard, which must continue when the error has passed.
func tablesUnreadable(s *stage) {
	n := s.nodes[0]
	s.putBulk(n)
	n.snapshotAll()
	s.restartAll()
	time.Sleep(3 * time.Second)
	n.FailReads(func(op faultfs.Op) bool {
		return strings.HasPrefix(op.Path, engineDir) && strings.HasSuffix(op.Path, ".sst")
	})
	_ = s.overwriteUntilRefused(n)
	time.Sleep(5 * time.Minute)
	n.FailReads(nil)
	time.Sleep(10 * time.Second)
	s.putBulk(n)
	s.wantBulk(n)
	s.wantReported(n, "replica-damaged", 0)
}

// logUnreadable: the replica needs its log after a start, and must wait for it.
func logUnreadable(s *stage) {
	n := s.nodes[0]
	s.putBulk(n)
	n.Crash(simnet.Killed, 100, nil)
	s.expect(n.Start())
	n.FailReads(faultfs.PathGlob("segment-*"))
	time.Sleep(20 * time.Second)
	n.FailReads(nil)
	s.wantBulk(n)
}

// stoppedShard: the log of a shard that applies nothing cannot be truncated, so it must take no entries.
func stoppedShard(s *stage) {
	n := s.nodes[0]
	s.putBulk(n)
	s.spoilStopped(n, 0.5)
	_ = s.overwriteUntilRefused(n)
	time.Sleep(time.Second)
	before := s.replica(n).Status().LastIndex
	err := overwrite(n, 0)
	if kv.CodeOf(err) != kv.CodeCorrupt || kv.OutcomeOf(err) != kv.OutcomeNotApplied {
		s.watch.violation("a write to the stopped shard returns %v", err)
	}
	time.Sleep(time.Minute)
	if after := s.replica(n).Status().LastIndex; after != before {
		s.watch.violation("the log has grown from %d to %d entries", before, after)
	}
	n.Crash(simnet.Killed, 100, nil)
	s.expect(n.Spoil(0.5)) // undoes the first
	s.expect(n.Start())
}
