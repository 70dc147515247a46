package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"time"

	"github.com/quorate-db/quorate/internal/reread"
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

// Mesh is a peer mesh with a life.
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
	shards   *shards.Set
	care     *care

	started bool       // Open has succeeded
	fatal   chan error // the first reason to end the process; one slot
}

// storage holds the stores in a node's data directory.
type storage struct {
	raftLog *raftlog.Shared
	logs    *raftnode.NodeLogs
	db      *store.DB
	disk    *diskUsage
}

const lockFile = "LOCK"

// Open starts a node. It does not wait until the node has joined a cluster (see Joined). On
// error it leaves nothing running.
func Open(ctx context.Context, config Config, world World) (*Node, error) {
	disk := reread.New(world.FS, world.ReadPause)
	disk.Insist(startPatience)
	defer disk.Insist(0)
	world.FS = disk
	n := &Node{
		config: config, world: world, log: world.Logger, fatal: make(chan error, 1),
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
	if err := n.refuseHalfRecovered(); err != nil {
		return err
	}
	n.openCare()
	if err := n.openStorage(); err != nil {
		return err
	}
	direct, err := n.world.Mesh(n.identity, n.book.lookup, n.book.learn)
	if err != nil {
		return err
	}
	n.mesh = peer.NewRelay(direct, n.memberIDs, n.log)
	n.openSurveys()
	if n.host, err = raftnode.Open(ctx, n.care.hostOptions(n.hostOptions())); err != nil {
		return fmt.Errorf("start replicas: %w", err)
	}
	if err := n.shards.Start(n.host, n.machine.State); err != nil {
		return err
	}
	if n.control, err = placement.New(n.controlOptions()); err != nil {
		return err
	}
	n.control.Register()
	local := n.shards.Local(n.disk.keeper.admit)
	n.router = router.New(router.Options{
		Self:    n.identity.Node(),
		Local:   local,
		Propose: local.Submit,
		Map:     n.shards.Map(),
		Peers:   routerPeers{n.mesh},
		Now:     n.world.Now,
		Check:   store.CheckCommand,
		Logger:  n.log,
		Hooks:   n.world.Hooks.Router,
		Level:   n.Level,

		RoundTrip: n.relay().RoundTrip,
		History:   n.history,
		Expirer:   n.shards.Expirer(local, n.Level),
	})
	n.router.Register()
	n.disk.keeper.start(n.db, n.host, n.mesh)
	n.prepareCare()
	if err := n.mesh.Start(); err != nil {
		return fmt.Errorf("peer port: %w", err)
	}
	n.startCare()
	n.shards.StartSweeps(n.router, n.history, n.Level)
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

// makeDataDir creates the data directory and syncs its parents. Otherwise a crash could remove
// it with everything synced inside.
func makeDataDir(fs engine.FS, dir string) error {
	parent := fs.PathDir(dir)
	if err := engine.MkdirSynced(fs, parent); err != nil {
		return err
	}
	if err := fs.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	return engine.SyncDir(fs, parent)
}

func (n *Node) openDataDir() error {
	fs, dir := n.world.FS, n.config.DataDir
	if err := makeDataDir(fs, dir); err != nil {
		return fmt.Errorf("data directory: %w", err)
	}
	lock, err := fs.Lock(fs.PathJoin(dir, lockFile))
	if err != nil {
		return fmt.Errorf("data directory %s is in use by another process: %w", dir, err)
	}
	n.lock = lock
	if err := checkOwnFiles(fs, dir); err != nil {
		return err
	}
	if n.identity, err = openIdentity(fs, dir); err != nil {
		return fmt.Errorf("identity: %w", err)
	}
	n.identity.die = n.die
	n.log = n.log.With("name", n.name())
	if n.world.OnDisk {
		keepPrivate(dir, n.log)
	}
	n.book, err = openAddressBook(fs, dir, n.log)
	return err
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
	reserve := &diskReserve{fs: n.world.FS, dir: dir, ballast: n.world.OnDisk}
	size := reserve.current().size
	fs, memory := engine.KeepFree(n.world.FS, floorOf(size)), shareMemory(n.config.Memory, size)
	var err error
	n.raftLog, err = raftlog.OpenShared(fs, fs.PathJoin(dir, "raftlog"), raftlog.Options{
		EntryCacheBytes: memory.logEntries,
		BlockCacheBytes: memory.logBlocks,
		MemTableBytes:   memory.logMemtable,
		SegmentBytes:    cmp.Or(n.world.LogSegmentBytes, reserve.logBudget().Usual/8),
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
	asides := n.asides()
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
	})
	if err != nil {
		return fmt.Errorf("store: %w", err)
	}
	n.recoverAsides(fs, asides)
	if err := n.shards.UseStore(n.db); err != nil {
		return err
	}
	n.disk = diskOf(n, reserve)
	return nil
}

// die reports on Fatal that the process must end. Only the first reason counts.
func (n *Node) die(err error) {
	if n.care != nil {
		n.care.failed.Store(true)
	}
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
	if n.survey != nil {
		n.survey.Close()
	}
	if n.care != nil {
		n.care.close()
	}
	if n.shards != nil {
		n.shards.StopSweeps()
	}
	if n.disk != nil {
		n.disk.keeper.close()
	}
	if n.control != nil {
		n.control.Close()
	}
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
		n.care.witness.stopped()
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
