package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/quorate-db/quorate/internal/admission"
	"github.com/quorate-db/quorate/internal/cpu"
	"github.com/quorate-db/quorate/internal/diskspace"
	"github.com/quorate-db/quorate/internal/recovery"
	"github.com/quorate-db/quorate/internal/reread"
	"github.com/quorate-db/quorate/internal/selfcheck"
	"github.com/quorate-db/quorate/internal/shards"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement"
	"github.com/quorate-db/quorate/placement/meta"
	"github.com/quorate-db/quorate/raftnode"
	"github.com/quorate-db/quorate/raftnode/peer"
	"github.com/quorate-db/quorate/raftnode/raftlog"
	"github.com/quorate-db/quorate/router"
	"github.com/quorate-db/quorate/store"
	"github.com/quorate-db/quorate/store/engine"
)

// Mesh is a peer mesh that can be started and closed.
type Mesh interface {
	peer.Mesh
	Start() error
	Close()
}

// World is the environment of a node. Production uses the operating system; the simulator
// provides its own.
type World struct {
	FS engine.FS
	// OnDisk is set if FS is the operating system's file system, so that bolt files can be
	// used.
	OnDisk bool
	// Mesh creates the node's mesh once its identity is known.
	Mesh func(id *Identity, book func(kv.NodeID) (string, bool), learn func(map[kv.NodeID]string)) (Mesh, error)
	Now  func() time.Time
	// Steady is a clock for intervals that never jumps. If it is nil, Now is used, whose times
	// must then have a monotonic reading, as those of time.Now do.
	Steady func() time.Time
	// Monotonic is the clock against which jumps of Now are noticed. If it is nil, time.Now is used.
	Monotonic func() time.Time
	Logger    *slog.Logger
	Hooks     Hooks
	// Problems, if not nil, returns more problems for the node's reports.
	Problems func(*Node) []kv.Problem
	// Metrics, if not nil, returns the node's metrics as text, for other nodes.
	Metrics func() ([]byte, error)
	// Pressure, if not nil, learns whether requests wait for CPU time; see admission.New.
	Pressure func(on bool)
	// CPUTime and Cores return the CPU time of the process so far, and the cores that it may use. If they
	// are nil, the node reports no work, and the planner only counts requests.
	CPUTime func() time.Duration
	Cores   func() float64
	// Delay, if not nil, returns how long messages to a node have lately waited for a processor; 0 stands for any.
	Delay func(kv.NodeID) time.Duration
	// Timing holds settings that Config.Timing does not have; zero fields take the defaults.
	Timing raftnode.Timing
	// BeforeLogWrite, if not nil, is called before each write to the shared Raft log. A
	// simulated disk waits in it.
	BeforeLogWrite func()
	// LogSegmentBytes is the size of the log's segments; 0 = one that suits the disk.
	LogSegmentBytes int64
	// ReadPause waits before a failed read is repeated; nil = time.Sleep.
	ReadPause func(time.Duration)
}

// Node is one running node without its HTTP server.
type Node struct {
	config Config
	world  World
	log    *slog.Logger

	storage
	surveys
	lock     io.Closer
	identity *Identity
	book     *addressBook
	mesh     Mesh
	machine  *meta.Machine
	host     *raftnode.Host
	control  *placement.Control
	router   *router.Router
	queue    *admission.Queue
	shards   *shards.Set
	checks   *selfcheck.Monitor // nil in a recovery

	started bool        // Open has succeeded
	failed  atomic.Bool // die was called
	fatal   chan error  // the first reason to end the process; one slot
}

// storage holds the stores in a node's data directory.
type storage struct {
	raftLog *raftlog.Shared
	logs    *raftnode.NodeLogs
	db      *store.DB
	reserve *diskspace.Reserve
	disk    *diskspace.Keeper
	meter   *diskspace.Meter
	pacer   cpu.Pacer // of the store's background work
}

// Open starts a node. It does not wait until the node has joined a cluster (see Joined). On
// error it leaves nothing running.
func Open(ctx context.Context, config Config, world World) (*Node, error) {
	disk := reread.New(world.FS, world.ReadPause)
	disk.Insist(startPatience)
	defer disk.Insist(0)
	world.FS = disk
	n := &Node{
		config: config, world: world, log: world.Logger, queue: admission.New(world.Pressure), fatal: make(chan error, 1),
	}
	if err := n.open(ctx); err != nil {
		closeCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), config.Timing.ShutdownWait)
		defer cancel()
		return nil, errors.Join(withRemedy(err), n.Close(closeCtx))
	}
	return n, nil
}

func (n *Node) open(ctx context.Context) error {
	if err := n.openDataDir(); err != nil {
		return err
	}
	if err := recovery.RefuseUnfinished(n.world.FS, n.config.DataDir); err != nil {
		return err
	}
	n.openChecks()
	if err := n.openStorage(); err != nil {
		return err
	}
	direct, err := n.world.Mesh(n.identity, n.book.lookup, n.book.learn)
	if err != nil {
		return err
	}
	n.mesh = peer.NewRelay(direct, n.memberIDs, n.log)
	n.openSurveys()
	if n.host, err = raftnode.Open(ctx, n.checks.HostOptions(n.hostOptions())); err != nil {
		return fmt.Errorf("start replicas: %w", err)
	}
	if err := n.shards.Start(n.host, n.machine.State); err != nil {
		return err
	}
	if n.control, err = placement.New(n.controlOptions()); err != nil {
		return err
	}
	n.control.Register()
	local := n.shards.Local(n.disk.Admit, n.Level)
	n.queue.Describe = n.describeShard
	n.router = router.New(router.Options{
		Self:    n.identity.Node(),
		Local:   local,
		Propose: local.Submit,
		Map:     n.shards.Map(),
		Peers:   routerPeers{n.mesh},
		Now:     n.world.Now,
		Check:   store.CheckCommand,
		Logger:  n.log,
		Hooks:   n.routerHooks(),
		Level:   n.Level,
		Queue:   n.queue,

		RoundTrip: n.relay().RoundTrip,
		History:   n.history,
		Expirer:   local.Expirer(),
	})
	n.router.Register()
	n.disk.Start(n.host, n.mesh, n.queue.Crowded)
	n.checks.Register(selfcheck.Parts{Mesh: n.mesh, Host: n.host, Store: n.db, RaftLog: n.raftLog, Shards: n.shards, Meta: n.machine.State})
	if err := n.mesh.Start(); err != nil {
		return fmt.Errorf("peer port: %w", err)
	}
	n.checks.Start(n.control.Start) // a copy must not register under the original's id
	n.shards.StartSweeps(n.router, n.history, n.Level, n.disk.Spare)
	n.started = true
	return nil
}

// history returns the cluster's setting of that name, 0 as long as this node does not know it.
func (n *Node) history() time.Duration {
	state := n.machine.State()
	if state.ClusterID() == "" || state.Level() == kv.Level1 { // which had no such setting
		return 0
	}
	return time.Duration(state.Config().History)
}

// name returns the node's name in logs.
func (n *Node) name() string {
	if n.config.Name != "" {
		return n.config.Name
	}
	return n.identity.Node().String()
}

func (n *Node) openStorage() error {
	dir := n.config.DataDir
	n.reserve = diskspace.NewReserve(n.world.FS, dir, n.world.OnDisk)
	fs, memory := engine.KeepFree(n.world.FS, n.reserve.Floor()), shareMemory(n.config.Memory, n.reserve.Size())
	var err error
	n.raftLog, err = raftlog.OpenShared(fs, fs.PathJoin(dir, "raftlog"), raftlog.Options{
		EntryCacheBytes: memory.logEntries,
		BlockCacheBytes: memory.logBlocks,
		MemTableBytes:   memory.logMemtable,
		SegmentBytes:    cmp.Or(n.world.LogSegmentBytes, n.reserve.LogBudget().Usual/8),
		BeforeCommit:    n.world.BeforeLogWrite,
		Logger:          n.log,
		OnFatal:         func(err error) { n.die(fmt.Errorf("raft log: %w", err)) },
		OnSync:          n.world.Hooks.LogSync,
	})
	if err != nil {
		return fmt.Errorf("raft log: %w", err)
	}
	boltDir := ""
	if n.world.OnDisk {
		boltDir = fs.PathJoin(dir, "bolt")
		if err := engine.MkdirSynced(fs, boltDir); err != nil {
			return fmt.Errorf("raft log: %w", err)
		}
	}
	n.logs = raftnode.NewNodeLogs(n.raftLog, boltDir)
	if err := errors.Join(n.noteFirstLevel(), n.useLevel()); err != nil {
		return err
	}
	n.machine = meta.NewMachine()
	n.shards = shards.New(shards.Options{Self: n.identity.Node(), Logs: n.logs, Map: meta.NewMap(n.machine), Now: n.world.Now, Logger: n.log})
	n.db, err = n.openStore(store.Options{
		Dir:           fs.PathJoin(dir, "store"),
		FS:            fs,
		CacheBytes:    memory.storeCache,
		MemtableBytes: uint64(memory.storeMemtable),
		Logger:        n.log,
		OnFatal:       func(err error) { n.die(fmt.Errorf("store: %w", err)) },
		Node:          n.identity.Node(),
		Hosted:        n.logs.Hosted,
		OnShape:       n.shards.OnShape,
		Pacer:         &n.pacer,
	})
	if err != nil {
		return fmt.Errorf("store: %w", err)
	}
	if err := n.shards.UseStore(n.db); err != nil {
		return err
	}
	n.disk = diskspace.NewKeeper(n.reserve, n.db, n.log)
	n.meter = diskspace.NewMeter(n.world.FS, dir, n.world.Now,
		func() int64 { return n.db.Metrics().DiskBytes + n.raftLog.Stats().DiskBytes },
		fs.PathJoin(dir, "bolt"), fs.PathJoin(dir, "snapshots"), fs.PathJoin(dir, "store", "staging"))
	return nil
}

// die reports on Fatal that the process must end. Only the first reason counts.
func (n *Node) die(err error) {
	n.failed.Store(true)
	select {
	case n.fatal <- err:
	default:
	}
}

// Fatal returns a channel that receives at most one error, after which the process has to end:
// storage failed, or the node can never join the cluster with its configuration.
func (n *Node) Fatal() <-chan error { return n.fatal }

// Identity returns the node's identity.
func (n *Node) Identity() *Identity { return n.identity }

// Router returns the data plane.
func (n *Node) Router() *router.Router { return n.router }

// Control returns the control plane.
func (n *Node) Control() *placement.Control { return n.control }

// Actions returns the operations on shards that the control plane runs through this node.
func (n *Node) Actions() placement.Actions { return n.shards.Actions() }

// Host returns the node's replicas.
func (n *Node) Host() *raftnode.Host { return n.host }

// Store returns the node's database.
func (n *Node) Store() *store.DB { return n.db }

// Meta returns the meta shard's state machine on this node.
func (n *Node) Meta() *meta.Machine { return n.machine }

// Close stops the node and waits for it. Leaders are handed over while ctx
// lasts; a context that has ended stops the node as fast as a crash would.
func (n *Node) Close(ctx context.Context) error {
	var errs []error
	n.queue.Close()
	if n.survey != nil {
		n.survey.Close()
	}
	if n.checks != nil {
		n.checks.Close()
	}
	if n.shards != nil {
		n.shards.StopSweeps()
	}
	if n.disk != nil {
		n.disk.Close()
	}
	if n.control != nil {
		n.control.Close()
	}
	n.pacer.Allow(0) // the store waits for its compactions, and no report renews the limit
	if n.shards != nil {
		n.shards.Close()
	}
	if n.host != nil {
		// Close transfers leadership, which needs the mesh.
		errs = append(errs, n.host.Close(ctx))
	}
	if n.router != nil {
		n.router.Close()
	}
	if n.mesh != nil {
		n.mesh.Close()
	}
	if n.db != nil {
		errs = append(errs, n.db.Close())
	}
	if n.raftLog != nil {
		errs = append(errs, n.raftLog.Close())
	}
	if n.started {
		n.checks.EndRun(n.failed.Load())
	}
	if n.lock != nil {
		errs = append(errs, n.lock.Close())
	}
	return errors.Join(errs...)
}

// origin returns the cluster's id and the time of its founding, as far as this node knows them. The
// time is that of the first event, and 0 once that is no longer kept.
func (n *Node) origin() (id string, foundedMs int64) {
	state := n.machine.State()
	if events := state.Events(); len(events) > 0 && events[0].Seq == 1 {
		foundedMs = events[0].TimeMs
	}
	return state.ClusterID(), foundedMs
}
