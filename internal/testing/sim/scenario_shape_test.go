package sim

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/quorate-db/quorate/internal/testing/simnet"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/placement/metapb"
	"github.com/quorate-db/quorate/raftnode"
	"github.com/quorate-db/quorate/raftnode/peer"
)

func init() {
	scenarios = append(scenarios,
		scenario{"replica-comes-after-a-split", Config{Spares: 1, Shards: 1, Groups: 2, ChangeEvery: time.Second}, replicaAfterSplit},
		scenario{"request-ids-over-split-and-merge", Config{Shards: 1, Groups: 2, ChangeEvery: time.Second}, requestsOverShapes},
		scenario{"power-cut-after-a-split", Config{Shards: 1, Groups: 2, ChangeEvery: time.Second}, powerCutAfterSplit},
		scenario{"merge-with-a-member-cut-off", Config{Shards: 1, Groups: 2, ChangeEvery: time.Second}, mergeCutOff},
		scenario{"merge-on-a-full-disk", Config{Shards: 1, Groups: 2, ChangeEvery: time.Second}, mergeOnFullDisk},
		scenario{"merge-by-snapshot-on-a-full-disk", Config{Shards: 1, Groups: 2, LogKept: 1, ChangeEvery: time.Second}, mergeBySnapshot},
		scenario{"merges-under-load", Config{Shards: 1, Groups: 2, Clients: 8, Think: 5 * time.Millisecond, ChangeEvery: time.Second}, mergesUnderLoad},
		scenario{"removed-node-comes-back", Config{Nodes: 4, Shards: 1, Groups: 1, ChangeEvery: time.Second}, removedComesBack},
		scenario{"four-nodes-in-three-zones", Config{Nodes: 4, Zones: 3, Shards: 4, Groups: 1, ChangeEvery: time.Second}, func(*stage) {}},
	)
}

// half is a key that separates the groups of a scenario's only shard.
var half = []byte("s00/g01/")

// order waits until an operator's command is done. Without faults, it must succeed.
func (s *stage) order(what string, begin func(ctx context.Context, to admin) (kv.Operation, error)) {
	var op kv.Operation
	err := eventually(func(ctx context.Context) (err error) {
		for _, n := range s.nodes {
			if running := n.server(); running != nil {
				op, err = begin(ctx, running.Control())
				return err
			}
		}
		return errNoneRuns
	})
	if err != nil {
		s.watch.violation("%s: %v", what, err)
		return
	}
	err = s.await(settleWithin, 50*time.Millisecond, func() string {
		if now := s.operation(op.ID); now != nil && now.State != string(kv.OperationRunning) {
			op.State, op.Error = kv.OperationState(now.State), now.Error
			return ""
		}
		return what + " is still running"
	})
	if err != nil || op.State != kv.OperationDone {
		s.watch.violation("%s is %s: %s %v", what, op.State, op.Error, err)
	}
}

// operation returns an operation by its id, nil if it is unknown.
func (s *stage) operation(id uint64) *metapb.Operation {
	state := s.state()
	if state == nil {
		return nil
	}
	return state.Operation(id)
}

func (s *stage) split(shard kv.ShardID, key []byte) {
	s.order("the split", func(ctx context.Context, to admin) (kv.Operation, error) { return to.Split(ctx, shard, key) })
}

func (s *stage) merge(shard kv.ShardID) {
	s.order("the merge", func(ctx context.Context, to admin) (kv.Operation, error) { return to.Merge(ctx, shard) })
}

func (s *stage) move(shard kv.ShardID, from, to *Node) {
	s.order("the move", func(ctx context.Context, a admin) (kv.Operation, error) {
		return a.Move(ctx, shard, from.ID(), to.ID())
	})
}

// fill writes to both groups, partly under the client's own ids.
func (s *stage) fill(n int) {
	cl := newClient(s.Cluster, s.h, 0)
	for i := range n {
		group := i % s.config.Groups
		r := cl.begin(s.nodes[0], 0, group, request{changes: []change{{kind: kvpb.OpKind_OP_PUT, cell: i / 2 % 2, value: fmt.Sprintf("f%d-%d", s.h.tick(), i)}}})
		written, err := cl.insist(r.request.txn(0, group))
		cl.end(&r)
		cl.wrote(r, written, err)
	}
}

// replicaAfterSplit: shards that were split, with complete logs, get replicas on a machine that
// has not seen the split.
func replicaAfterSplit(s *stage) {
	s.fill(20)
	if err := s.stopAutomaticMoves(); err != nil {
		s.watch.violation("settings: %v", err)
		return
	}
	s.split(onlyShard, half)
	if child, err := s.nodes[0].server().Store().OpenReplica(onlyShard+1, nil); err != nil {
		s.expect(err)
	} else if index := child.Applied().Index; index < kv.ChildStartIndex {
		s.watch.violation("the child's state is at index %d, so its log seems to hold all its data", index)
	}
	s.fill(20)
	spare := s.nodes[len(s.nodes)-1]
	if err := spare.Join(); err != nil {
		s.watch.violation("join: %v", err)
		return
	}
	if err := s.AwaitWhole(settleWithin); err != nil {
		s.watch.violation("join: %v", err)
		return
	}
	for _, shard := range s.state().Shards() {
		for _, r := range shard.Current.Replicas {
			if from := s.byID(kv.NodeID(r.Node)); from != nil && from != spare {
				s.move(kv.ShardID(shard.Current.Shard), from, spare)
				break
			}
		}
	}
	s.fill(20)
}

func (s *stage) byID(id kv.NodeID) *Node {
	for _, n := range s.nodes {
		if n.ID() == id {
			return n
		}
	}
	return nil
}

// requestsOverShapes: requests are repeated after their shard was split, after it was merged
// again, and after a restart of all nodes.
func requestsOverShapes(s *stage) {
	s.fill(40)
	s.split(onlyShard, half)
	s.askAllAgain()
	s.fill(20)
	s.merge(onlyShard)
	s.askAllAgain()
	s.powerCut()
}

// powerCutAfterSplit: all machines lose power as soon as the child's replicas exist, and only
// synced data survives.
func powerCutAfterSplit(s *stage) {
	s.fill(20)
	s.split(onlyShard, half)
	s.powerCut()
	for _, n := range s.nodes {
		if found := n.repairing(); found != "" {
			s.watch.violation("C8: a power cut has damaged a replica: %s", found)
		}
	}
	s.fill(20)
}

// powerCut cuts the power of all machines and restarts them.
func (s *stage) powerCut() {
	for _, n := range s.nodes {
		n.Crash(simnet.Lost, 0, nil)
	}
	for _, n := range s.nodes {
		if err := n.Start(); err != nil {
			s.watch.violation("start: %v", err)
		}
	}
	if err := s.AwaitWhole(settleWithin); err != nil {
		s.watch.violation("after the power cut: %v", err)
	}
}

// mergeCutOff: a member is cut off when two shards are to merge. The merge must wait for it or be
// cancelled.
func mergeCutOff(s *stage) {
	s.fill(20)
	s.split(onlyShard, half)
	s.fill(20)
	leader, others := s.leader()
	// The meta leader stays with the majority.
	behind := others[0]
	if behind.server().Meta().Applied().Index == 0 || s.leadsMeta(behind) {
		behind = others[1]
	}
	var op kv.Operation
	err := eventually(func(ctx context.Context) (err error) {
		op, err = leader.server().Control().Merge(ctx, onlyShard)
		return err
	})
	if err != nil {
		s.watch.violation("the merge: %v", err)
		return
	}
	s.until("aligned replicas", time.Millisecond, func() bool {
		return s.state().Merge(onlyShard).GetStage() != metapb.MergeStage_MERGE_ALIGNING
	})
	s.net.Isolate(behind.ID(), true)
	s.note("%s is cut off, operation %d", behind.name, op.ID)
	time.Sleep(3 * time.Second)
	s.net.SetAll(s.calm())
	s.fill(20)
}

// awaitFrozen waits until the merge of the first shard has frozen its neighbour.
func (s *stage) awaitFrozen() {
	s.until("a frozen shard", 100*time.Microsecond, func() bool {
		return s.state().Merge(onlyShard).GetStage() == metapb.MergeStage_MERGE_FROZEN
	})
}

// mergeOnFullDisk: a node cannot write a merge to disk, and restarts when the absorbed shard exists
// nowhere else any more. It has to absorb that shard's state again.
func mergeOnFullDisk(s *stage) {
	s.fill(20)
	s.split(onlyShard, half)
	s.fill(20)
	_, others := s.leader()
	slow := others[0]
	if s.leadsMeta(slow) {
		slow = others[1]
	}
	var merged sync.WaitGroup
	merged.Go(func() { s.merge(onlyShard) })
	s.awaitFrozen()
	slow.NoRoom(false, false)
	merged.Wait()
	time.Sleep(10 * time.Second)
	slow.Crash(simnet.Lost, 0, nil)
	slow.Room()
	if err := slow.Start(); err != nil {
		s.watch.violation("start: %v", err)
	}
	s.fill(20)
}

// mergeBySnapshot: a node receives a merged shard as a snapshot, which it cannot write to disk, and
// restarts. Then a leader whose log still has the merge sends that, and the node needs the state of
// the absorbed shard.
func mergeBySnapshot(s *stage) {
	s.fill(20)
	s.split(onlyShard, half)
	s.fill(20)
	leader, others := s.leader()
	slow, other := others[0], others[1]
	if s.leadsMeta(slow) {
		slow, other = other, slow
	}
	var merged sync.WaitGroup
	merged.Go(func() { s.merge(onlyShard) })
	s.awaitFrozen()
	right := s.state().Merge(onlyShard).GetRight()
	for _, r := range slow.server().Host().Replicas() {
		s.until("a frozen replica", 100*time.Microsecond, func() bool { return r.ID().Shard != kv.ShardID(right) || frozenAt(r) != 0 })
	}
	s.net.SetFilter(func(_, to kv.NodeID, m peer.Method, req []byte) bool {
		return to != slow.ID() || m != peer.MethodAppendEntries || !isOf(req, onlyShard)
	})
	merged.Wait()
	leader.snapshotAll()
	slow.NoRoom(false, true)
	s.net.SetFilter(nil)
	time.Sleep(10 * time.Second)
	slow.Crash(simnet.Lost, 0, nil)
	slow.Room()
	if err := eventually(func(ctx context.Context) error { return s.replica(leader).Transfer(ctx, s.replica(other).ID()) }); err != nil {
		s.watch.violation("transfer: %v", err)
	}
	if err := slow.Start(); err != nil {
		s.watch.violation("start: %v", err)
	}
	s.fill(20)
}

// frozenAt returns the index at which a data shard's replica was frozen, 0 if it is not.
func frozenAt(r *raftnode.Replica) uint64 {
	index, _ := r.Machine().(interface{ Frozen() (uint64, kv.ShardID) }).Frozen()
	return index
}

// mergesUnderLoad: a shard is split and merged while clients read and write, also while the right
// part is frozen and not yet absorbed.
func mergesUnderLoad(s *stage) {
	stop := make(chan struct{})
	var clients sync.WaitGroup
	for i := range s.config.Clients {
		clients.Go(func() { newClient(s.Cluster, s.h, i).run(stop) })
	}
	for range 3 {
		if len(s.watch.broken()) > 0 {
			break
		}
		s.split(onlyShard, half)
		s.merge(onlyShard)
	}
	close(stop)
	clients.Wait()
}

func (s *stage) leadsMeta(n *Node) bool {
	r, ok := n.server().Host().Replica(kv.MetaShard)
	return ok && r.Status().Role == kv.RoleLeader
}

// removedComesBack: a node is removed from the cluster, and its process is restarted on its old
// disk. It must not become a member.
func removedComesBack(s *stage) {
	s.fill(10)
	gone := s.nodes[3]
	id := gone.ID()
	s.order("the removal", func(ctx context.Context, to admin) (kv.Operation, error) { return to.RemoveNode(ctx, id) })
	gone.Crash(simnet.Killed, 100, nil)
	if err := gone.Start(); err != nil {
		s.note("%s does not start: %v", gone.name, err)
	}
	time.Sleep(20 * time.Second)
	if !s.removed(id) {
		s.watch.violation("%s was removed, and is a member again", gone.name)
	}
	s.sweepRemoved()
	s.fill(10)
}
