package diskspace

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate-db/quorate/internal/proposal"
	"github.com/quorate-db/quorate/internal/task"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/raftnode"
	"github.com/quorate-db/quorate/raftnode/peer"
	"github.com/quorate-db/quorate/store"
)

const (
	// reclaimEvery is how often a node measures its data and frees the space of deleted data.
	reclaimEvery = 3 * time.Second
	// Measuring takes about 0.4 ms for each replica with data. While the disk has room, a node skips one round
	// for each replicasPerRound replicas, and roundsWhileBusy more while requests wait.
	replicasPerRound = 128
	roundsWhileBusy  = 4
	// After a round that found nothing to free, it skips one for each replicasPerTidyRound, up to tidyRoundsMax.
	replicasPerTidyRound = 16
	tidyRoundsMax        = 9
	// A node with a full disk says so to the others every announceEvery. They believe it for
	// announceValid.
	announceEvery = 500 * time.Millisecond
	announceValid = 4 * announceEvery
)

// Keeper frees space, and tracks which nodes have a full disk.
type Keeper struct {
	reserve *Reserve
	db      *store.DB
	log     *slog.Logger

	data   atomic.Pointer[store.Usage] // as last measured
	others otherDisks

	mu   sync.Mutex
	full map[kv.NodeID]time.Time // when each node last said that its disk is full

	cancel context.CancelFunc
	wg     sync.WaitGroup
}

// NewKeeper returns the Keeper of a database.
func NewKeeper(reserve *Reserve, db *store.DB, log *slog.Logger) *Keeper {
	reserve.countAsFree(func() int64 { return db.Metrics().ObsoleteBytes })
	k := &Keeper{reserve: reserve, db: db, log: log, full: map[kv.NodeID]time.Time{}, cancel: func() {}}
	k.data.Store(&store.Usage{})
	return k
}

// Start begins the background work. It must be called before the mesh starts. busy reports whether
// requests wait for the node.
func (k *Keeper) Start(host *raftnode.Host, mesh peer.Mesh, busy func() bool) {
	mesh.Handle(peer.MethodDiskFull, func(from kv.NodeID, _ []byte, reply func([]byte, error)) {
		k.mu.Lock()
		k.full[from] = time.Now()
		k.mu.Unlock()
		reply(nil, nil)
	})
	k.others.start(mesh, k.reserve.spare)
	var ctx context.Context
	ctx, k.cancel = context.WithCancel(context.Background())
	reclaimer := store.NewReclaimer(k.db)
	skipped, tidy := 0, false
	k.wg.Go(func() {
		every(ctx, reclaimEvery, func() {
			skip := roundsToSkip(len(host.Replicas()), tidy, busy())
			if skipped++; skipped > skip || k.reserve.current().level >= levelLow {
				skipped, tidy = 0, !k.reclaim(ctx, reclaimer)
			}
		})
	})
	k.wg.Go(func() { every(ctx, announceEvery, func() { k.announce(host, mesh) }) })
}

func roundsToSkip(replicas int, tidy, busy bool) int {
	skip := replicas / replicasPerRound
	if tidy {
		skip = max(skip, min(replicas/replicasPerTidyRound, tidyRoundsMax))
	}
	if busy {
		skip += roundsWhileBusy
	}
	return skip
}

// Use returns what the disk holds, except for the Raft logs.
func (k *Keeper) Use() kv.DiskUse {
	data, state := k.data.Load(), k.reserve.current()
	return kv.DiskUse{
		LiveBytes: data.Live, HistoryBytes: data.History, ReclaimableBytes: data.Reclaimable + k.db.Metrics().ObsoleteBytes,
		DiskSize: state.size, DiskFull: state.level >= levelRefusesClients,
	}
}

// Close ends the background work and waits for it.
func (k *Keeper) Close() {
	k.cancel()
	k.wg.Wait()
}

// every calls do at an interval until ctx ends.
func every(ctx context.Context, interval time.Duration, do func()) {
	for range task.Every(ctx, interval) {
		do()
	}
}

// reclaim runs one round, and reports whether it found space to free.
func (k *Keeper) reclaim(ctx context.Context, reclaimer *store.Reclaimer) bool {
	usage, err := reclaimer.Measure(ctx)
	k.data.Store(&usage)
	if err != nil && ctx.Err() == nil {
		k.log.Debug("cannot measure all data", "err", err) // the engine logs damage itself
	}
	found, err := reclaimer.Reclaim(ctx, k.reserve.current().level >= levelLow)
	if err != nil && ctx.Err() == nil {
		k.log.Debug("cannot free all space; trying again", "err", err) // and failed compactions
	}
	return found
}

// announce tells the nodes that share shards with this one that its disk is full, if it is. A node of
// an older release answers with an error.
func (k *Keeper) announce(host *raftnode.Host, mesh peer.Mesh) {
	if k.reserve.forClients() == nil {
		return
	}
	told := map[kv.NodeID]bool{mesh.Self(): true}
	for _, r := range host.Replicas() {
		for _, m := range r.Status().Members {
			if !told[m.ID.Node] {
				told[m.ID.Node] = true
				mesh.Send(m.ID.Node, peer.MethodDiskFull, nil, time.Now().Add(announceValid), func([]byte, error) {})
			}
		}
	}
}

// Admit returns an error if a leader must refuse a new request because it adds data, and there is no
// room for that on this node or on a majority of the shard's voters.
func (k *Keeper) Admit(r *raftnode.Replica, p *proposal.Proposal) error {
	err := k.reserve.forClients()
	if err == nil && k.anyFull() && k.majorityFull(r.Status().Members) {
		err = kv.Errorf(kv.CodeStorageFull, kv.OutcomeNotApplied, "most replicas of shard %s are on full disks: %s", r.ID().Shard, fullHelp)
	}
	if err == nil {
		return nil
	}
	// A lock does not show what its transaction writes. If that adds no data, its proposal skips this check.
	c := p.Command()
	if c == nil || c.Kind == kvpb.CommandKind_COMMAND_LOCK || addsData(c) {
		return err
	}
	return nil
}

func (k *Keeper) anyFull() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	for node, said := range k.full {
		if time.Since(said) > announceValid {
			delete(k.full, node)
		}
	}
	return len(k.full) > 0
}

// majorityFull reports whether the voters with room are no majority.
func (k *Keeper) majorityFull(members []kv.Member) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	voters, room := 0, 0
	for _, m := range members {
		if _, full := k.full[m.ID.Node]; m.Voter {
			if voters++; !full {
				room++
			}
		}
	}
	return voters > 0 && room <= voters/2
}

// addsData reports whether a command may write a value.
func addsData(c *kvpb.Command) bool {
	for _, txn := range c.Txns {
		if kv.AddsData(txn) {
			return true
		}
	}
	for _, k := range c.Attempt.GetKeys() {
		if c.Kind == kvpb.CommandKind_COMMAND_UNLOCK && k.Write && k.Item != nil && k.Item.Version == 0 {
			return true
		}
	}
	return false
}
