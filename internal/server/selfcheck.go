package server

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/quorate-db/quorate/internal/selfcheck"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/metapb"
	"github.com/quorate-db/quorate/store"
	"github.com/quorate-db/quorate/store/engine"
)

// openChecks is called once the data directory is locked. From then on, the node's wall clock is the
// trusted one.
func (n *Node) openChecks() {
	fs, dir := n.world.FS, n.config.DataDir
	n.checks = selfcheck.Open(selfcheck.Options{
		Self: n.identity.Node(), IsNew: n.identity.ClusterID() == "", Address: n.config.Peer.Advertise,
		FS: fs, Dir: dir, Log: n.log, Wall: n.world.Now, Monotonic: n.world.Monotonic,
		Others: n.others, LearnAddresses: n.book.learn, Fail: n.die,
		CheckFiles: func() error { return checkOwnFiles(fs, dir) },
	})
	n.world.Steady, n.world.Now = n.world.steady(), n.checks.Now
	n.identity.lost = n.checks.ConnectionLost
}

// openStore opens the database, or replaces a damaged one. A recovery has no other nodes to rebuild it from.
func (n *Node) openStore(o store.Options) (*store.DB, error) {
	asides := selfcheck.Asides(n.world.FS, n.config.DataDir)
	db, err := selfcheck.OpenStore(o)
	if errors.Is(err, engine.ErrCorrupt) && n.checks != nil {
		db, err = n.checks.ReplaceStore(o, err)
	}
	if err != nil {
		return nil, err
	}
	for _, dir := range asides {
		if err := selfcheck.Salvage(store.Options{Dir: dir, FS: o.FS, Logger: n.log, OnFatal: n.die}, db, n.raftLog); err != nil {
			n.log.Warn("cannot read all of the database that was put aside", "directory", o.FS.PathBase(dir), "err", engine.Brief(err))
		}
	}
	return db, nil
}

// others returns the other nodes whose addresses are known, except those that were removed.
func (n *Node) others() []kv.NodeID {
	n.book.mu.Lock()
	nodes := slices.Sorted(maps.Keys(n.book.peers))
	n.book.mu.Unlock()
	state, self := n.machine.State(), n.identity.Node()
	return slices.DeleteFunc(nodes, func(id kv.NodeID) bool {
		return id == self || state.Node(id).GetState() == metapb.NodeState_NODE_REMOVED
	})
}

// Restarting returns for how long the node has failed soon after each start, zero if it has not.
func (n *Node) Restarting() time.Duration { return n.checks.Condition().Restarting }

// CheckData returns the running or latest check of every node's stored data. With begin, each node
// first begins one.
func (n *Node) CheckData(ctx context.Context, begin bool) ([]kv.NodeCheck, error) {
	return n.checks.CheckData(ctx, begin)
}

// CheckData implements httpd.Checker.
func (a admin) CheckData(ctx context.Context, begin bool) ([]kv.NodeCheck, error) {
	return a.node.CheckData(ctx, begin)
}
