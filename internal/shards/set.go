package shards

import (
	"fmt"
	"log/slog"
	"time"

	"golang.org/x/time/rate"

	"github.com/quorate-db/quorate/internal/load"
	"github.com/quorate-db/quorate/internal/proposal"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement"
	"github.com/quorate-db/quorate/placement/meta"
	"github.com/quorate-db/quorate/raftnode"
	"github.com/quorate-db/quorate/router"
	"github.com/quorate-db/quorate/store"
)

// Options configure a Set.
type Options struct {
	Self   kv.NodeID
	Logs   *raftnode.NodeLogs
	Map    *meta.Map
	Now    func() time.Time
	Logger *slog.Logger
}

// Set is the replicas of one node. The store and the host report to it while they open, so it exists
// before them: call New, UseStore, Start and StartSweeps in this order.
type Set struct {
	self kv.NodeID
	logs *raftnode.NodeLogs
	now  func() time.Time
	log  *slog.Logger

	db   *store.DB
	host *raftnode.Host

	loads        *load.Meter
	revocations  revocations
	shapes       *shapes
	sweeper      *sweeper
	snapshotRate *rate.Limiter
}

// New returns a Set that has not started.
func New(o Options) *Set {
	s := &Set{self: o.Self, logs: o.Logs, now: o.Now, log: o.Logger, loads: load.NewMeter(o.Now), snapshotRate: newSnapshotRate()}
	s.shapes = newShapes(o.Self, o.Map, s.loads, o.Logger)
	return s
}

// OnShape is the store's option of that name.
func (s *Set) OnShape(e store.ShapeEvent) { s.shapes.note(e) }

// UseStore finishes the changes to db that a crash interrupted. No replica may be open yet.
func (s *Set) UseStore(db *store.DB) error {
	s.db = db
	if err := s.reconcile(); err != nil {
		return fmt.Errorf("finish interrupted changes: %w", err)
	}
	return nil
}

// Start begins to follow splits and merges. state returns the meta shard's state on this node.
func (s *Set) Start(host *raftnode.Host, state func() *meta.State) error {
	s.host = host
	s.shapes.start(host, s.db, state, s.logs.Hosted)
	return s.adoptChildren()
}

// SpareSpace returns how many bytes the fullest disk of a shard's members can spare. It must not block.
type SpareSpace func(members []kv.Member, level kv.Level) int64

// StartSweeps begins to propose the commands that become due. history returns the cluster's setting
// of that name, 0 while it is unknown.
func (s *Set) StartSweeps(r *router.Router, history func() time.Duration, level func() kv.Level, spare SpareSpace) {
	s.sweeper = newSweeper(s.host, r, history, s.log)
	s.sweeper.level, s.sweeper.spare, s.sweeper.revocations = level, spare, &s.revocations
	s.sweeper.start()
}

// StopSweeps ends what StartSweeps began, if it was called, and waits for it.
func (s *Set) StopSweeps() {
	if s.sweeper != nil {
		s.sweeper.close()
	}
}

// Close ends what Start began and waits for it. The host and the store stay open.
func (s *Set) Close() { s.shapes.close() }

// Map returns the shard map, with the splits and merges that this node has seen.
func (s *Set) Map() *meta.Map { return s.shapes.shards }

// SnapshotRate returns the limit on outgoing snapshots, which the control plane sets.
func (s *Set) SnapshotRate() *rate.Limiter { return s.snapshotRate }

// Served returns the reads and writes that the replica of a shard has served since the node started.
func (s *Set) Served(shard kv.ShardID) (reads, writes uint64) { return s.loads.Served(shard) }

// Load returns what clients ask of the replicas.
func (s *Set) Load() *load.Meter { return s.loads }

// Replica returns the replica of a data shard and its state machine.
func (s *Set) Replica(shard kv.ShardID) (*raftnode.Replica, Machine, error) {
	return controlActions{s}.replica(shard)
}

// Local returns the replicas as the router sees them. admit refuses a new command that this node
// would propose if the disks have no room for it.
func (s *Set) Local(admit func(*raftnode.Replica, *proposal.Proposal) error, level func() kv.Level) Local {
	e := &expirer{host: s.host, level: level, now: s.now, start: time.Now()}
	local := Local{s.host, s.loads, &s.revocations, admit, e}
	e.local = local
	return local
}

// Replicas returns the replicas as the control plane sees them.
func (s *Set) Replicas() placement.Replicas {
	return controlReplicas{host: s.host, known: &descriptors{}, logs: s.logs, loads: s.loads, shard: s.shapes.shards.Lookup}
}

// Actions returns the operations on shards that the control plane runs through this node.
func (s *Set) Actions() placement.Actions { return controlActions{s} }

// Meta returns the replica of the meta shard, which need not exist yet.
func (s *Set) Meta() placement.Meta { return metaReplica{s.host} }
