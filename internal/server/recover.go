package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/quorate-db/quorate/internal/recovery"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/meta"
	"github.com/quorate-db/quorate/raftnode"
	"github.com/quorate-db/quorate/raftnode/peer"
	"github.com/quorate-db/quorate/store/engine"
)

// Recover makes the node in dataDir, which must not run, a cluster of one with all data that it
// holds. Missing ranges are created empty. The other nodes of its cluster can never come back with
// their data. Recover calls confirm before it changes anything. After a failure or a crash, the
// same call continues.
func Recover(ctx context.Context, dataDir string, log *slog.Logger, confirm recovery.Confirm) (*recovery.Result, error) {
	config := Config{DataDir: dataDir}.Defaulted()
	config.Timing.Heartbeat, config.Timing.Election = 200*time.Millisecond, 200*time.Millisecond // no other node takes part
	n := &Node{
		config: config, log: log, fatal: make(chan error, 1),
		world: World{FS: engine.DiskFS(), OnDisk: true, Now: time.Now, Logger: log},
	}
	result, err := n.recover(ctx, confirm)
	closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()
	if err = errors.Join(err, n.Close(closing)); err != nil {
		return nil, err
	}
	return result, recovery.Finish(n.world.FS, dataDir)
}

// recover opens the node without a network, with each replica as the only voter of its shard.
func (n *Node) recover(ctx context.Context, confirm recovery.Confirm) (*recovery.Result, error) {
	fs, dir := n.world.FS, n.config.DataDir
	if _, err := fs.Stat(fs.PathJoin(dir, identityFile)); err != nil {
		return nil, fmt.Errorf("no node has its data in %s: %w", dir, err)
	}
	if err := n.openDataDir(); err != nil {
		return nil, err
	}
	r, err := recovery.Begin(fs, dir, n.identity, n.log, confirm)
	if err != nil {
		return nil, err
	}
	if err := n.openStorage(); err != nil {
		return nil, err
	}
	n.mesh = isolated(n.identity.Node())
	opts := n.hostOptions()
	opts.Alone = r.NoteMembers
	if n.host, err = raftnode.Open(ctx, opts); err != nil {
		return nil, fmt.Errorf("start replicas: %w", err)
	}
	if err := n.shards.Start(n.host, meta.NewMachine().State); err != nil {
		return nil, err
	}
	return r.Run(ctx, recovery.Parts{Host: n.host, Store: n.db, Logs: n.logs, Shards: n.shards, Meta: n.machine.State, Fatal: n.fatal})
}

// isolated is the mesh of a node that reaches no other.
type isolated kv.NodeID

var _ Mesh = isolated(0)

func (i isolated) Self() kv.NodeID { return kv.NodeID(i) }

func (isolated) Start() error                     { return nil }
func (isolated) Close()                           {}
func (isolated) Handle(peer.Method, peer.Handler) {}
func (isolated) OnUnreachable(func(kv.NodeID))    {}

func (isolated) Send(to kv.NodeID, _ peer.Method, _ []byte, _ time.Time, done func([]byte, error)) {
	done(nil, errIsolated(to.String()))
}

func (isolated) Dial(_ context.Context, address string, _ peer.Method, _ []byte) (kv.NodeID, []byte, error) {
	return 0, nil, errIsolated(address)
}

func errIsolated(to string) error {
	return kv.Errorf(kv.CodeUnavailable, kv.OutcomeNotApplied, "%s: this node is being recovered and reaches no other", to)
}
