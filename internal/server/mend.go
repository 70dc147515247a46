package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/quorate-db/quorate/internal/reread"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode"
	"github.com/quorate-db/quorate/store"
	"github.com/quorate-db/quorate/store/engine"
)

const (
	storeDir = "store"
	// asidePrefix begins the name of a database that could not be opened. It is kept until every
	// replica has been rebuilt.
	asidePrefix = "store.damaged-"
	// condemnedFile, in storeDir, makes the next start put the database aside.
	condemnedFile = "DAMAGED"

	// startPatience is how long a start waits for read errors to pass, and stuckPatience how long a
	// running node does before it gives its database up.
	startPatience = 15 * time.Second
	stuckPatience = 2 * time.Minute

	mendEvery = time.Second
	// repairReported is how long a repair stays among the problems.
	repairReported = time.Hour
)

// errRebuild ends a run of the node so that the next one replaces its database.
var errRebuild = errors.New("the database is damaged, and is rebuilt from the other nodes at the next start")

// errDamagedFile marks a file that the node cannot start without.
var errDamagedFile = errors.New("the data directory is damaged")

// replaceNode is the remedy for damage to files that no other node has.
const replaceNode = "If the other nodes serve all shards, move the data directory away and start this node " +
	"with an empty one and the same --name: it gets its replicas from them. Otherwise keep the directory, and restore a backup"

// withRemedy adds what to do to the error of a start that has met a damaged file.
func withRemedy(err error) error {
	if reread.MayPass(err) {
		return fmt.Errorf("%w. Start the node again when its disk can be read. If the error stays: "+replaceNode, err)
	}
	// Pebble marks a table that is missing or cut short only by its text.
	lostTable := strings.HasPrefix(err.Error(), "raft log: ") && (errors.Is(err, fs.ErrNotExist) || strings.Contains(err.Error(), "object size mismatch"))
	if kv.CodeOf(err) != kv.CodeCorrupt && !errors.Is(err, errDamagedFile) && !lostTable {
		return err
	}
	return fmt.Errorf("%w. "+replaceNode, err)
}

// checkOwnFiles returns an error if a data directory has lost what would make it look new: the id that
// its logs belong to, or the list of their tables.
func checkOwnFiles(fsys engine.FS, dir string) error {
	if err := engine.CheckManifest(fsys, fsys.PathJoin(dir, "raftlog")); errors.Is(err, engine.ErrCorrupt) {
		return fmt.Errorf("%w: %w", errDamagedFile, err)
	} else if err != nil {
		return err
	}
	path := fsys.PathJoin(dir, identityFile)
	data, err := readFile(fsys, path)
	if errors.Is(err, fs.ErrNotExist) {
		if _, err := fsys.Stat(fsys.PathJoin(dir, "raftlog")); err == nil {
			return fmt.Errorf("%s is missing: %w", path, errDamagedFile)
		}
	} else if err == nil && !json.Valid(data) {
		return fmt.Errorf("%s is not JSON: %w", path, errDamagedFile)
	}
	return nil
}

// mender removes damage from the database, and remembers repairs (protocols.md rule 25: damaged
// states are replaced in place).
type mender struct {
	n *Node
	// turn is held during a step; one slot.
	turn chan struct{}
	// calm is when a step last ended without an error; guarded by turn.
	calm time.Time

	mu       sync.Mutex
	repairs  int
	repaired time.Time           // the latest
	cause    error               // of the latest
	stuck    error               // why damage cannot be removed; nil if nothing is known to be stuck
	split    map[kv.ShardID]bool // shards whose replicas differed without a majority at their last comparison
}

// run looks after damage until ctx ends.
func (m *mender) run(ctx context.Context) {
	for aside := true; sleep(ctx, mendEvery); {
		m.step()
		aside = aside && m.n.removeAside()
	}
}

// step marks the replicas that known damage touches, begins their repair, and returns that damage.
func (m *mender) step() []engine.Damage {
	m.turn <- struct{}{}
	defer func() { <-m.turn }()
	n := m.n
	found, err := n.db.Mend()
	if len(found) > 0 {
		for _, r := range n.host.Replicas() {
			r.Repair()
		}
	}
	if err == nil || m.calm.IsZero() {
		m.calm = time.Now()
	}
	lasting := !reread.MayPass(err) || time.Since(m.calm) >= stuckPatience
	if (errors.Is(err, store.ErrBeyondRepair) || errors.Is(err, engine.ErrCorrupt)) && lasting && m.mayRebuild() {
		path := n.world.FS.PathJoin(n.config.DataDir, storeDir, condemnedFile)
		if engine.WriteFileSynced(n.world.FS, path, []byte(err.Error()+"\n")) == nil {
			n.die(fmt.Errorf("%w: %w", errRebuild, err))
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if err != nil && m.stuck == nil {
		n.log.Warn("cannot remove damage from the database; trying again", "err", err)
	}
	m.stuck = err
	return found
}

// mayRebuild reports whether every shard of this node has a leader elsewhere, or can have one.
func (m *mender) mayRebuild() bool {
	return !m.n.holdsOnlyCopy() && !slices.ContainsFunc(m.n.host.Replicas(), func(r *raftnode.Replica) bool {
		s := r.Status()
		return s.Leader == 0 || s.Problem != nil && s.Problem.Severity == kv.SeverityCritical
	})
}

// note records a repair.
func (m *mender) note(cause error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if time.Since(m.repaired) > repairReported {
		m.repairs = 0
	}
	m.repairs++
	m.repaired, m.cause = time.Now(), cause
}

// problem returns that damage is stuck or was repaired lately, otherwise nil.
func (m *mender) problem() *kv.Problem {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case m.stuck != nil:
		return &kv.Problem{Code: "disk-damaged", Severity: kv.SeverityWarning,
			Summary: "damage cannot be removed from its database yet: " + engine.Brief(m.stuck).Error(), Help: "check the node's disk, and start the nodes that are down"}
	case m.repairs > 0 && time.Since(m.repaired) <= repairReported:
		return &kv.Problem{Code: "disk-damaged", Severity: kv.SeverityInfo, SinceMs: m.repaired.UnixMilli(),
			Summary: fmt.Sprintf("damaged replicas are whole again (%d); the latest damage: %v", m.repairs, m.cause),
			Help:    "check the node's disk, and replace it if this happens again", Command: "quorate check"}
	}
	return nil
}

// noteSplit records whether the replicas of a shard differ so that none can be called the damaged one.
func (m *mender) noteSplit(shard kv.ShardID, split bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.split == nil {
		m.split = map[kv.ShardID]bool{}
	}
	if delete(m.split, shard); split {
		m.split[shard] = true
	}
}

// splitProblem returns the problem of such shards, nil if there are none.
func (m *mender) splitProblem() *kv.Problem {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.split) == 0 {
		return nil
	}
	shards := slices.Sorted(maps.Keys(m.split))
	return &kv.Problem{Code: "replicas-differ", Severity: kv.SeverityCritical, Shard: shards[0], Command: "quorate check",
		Summary: fmt.Sprintf("its check found replicas that differ, and no majority that agrees, in shards %v", shards),
		Help:    "start the nodes that are down, and check again; if that does not decide it, restore a backup"}
}

// openStore opens the database. If it is too damaged for that, and there are other nodes, it is put
// aside. The replicas keep their logs and votes, and fetch their states into an empty database.
func (n *Node) openStore(o store.Options) (*store.DB, error) {
	fsys := n.world.FS
	why, err := readFile(fsys, fsys.PathJoin(o.Dir, condemnedFile))
	switch {
	case err == nil:
		err = fmt.Errorf("%w: %s", engine.ErrCorrupt, strings.TrimSpace(string(why)))
	case errors.Is(err, fs.ErrNotExist):
		var db *store.DB
		if err = engine.CheckManifest(fsys, fsys.PathJoin(o.Dir, "engine")); err != nil {
			break
		}
		if db, err = store.Open(o); err == nil {
			if _, err = db.Absorbed(); err == nil {
				return db, nil
			}
			err = errors.Join(err, db.Close())
		}
	}
	if !errors.Is(err, engine.ErrCorrupt) {
		return nil, err
	}
	if n.care == nil { // a recovery has nothing else
		return nil, err
	}
	if len(n.others()) == 0 {
		return nil, fmt.Errorf("%w. No other node has a copy: keep the data directory, and restore a backup into a new cluster", err)
	}
	aside := fsys.PathJoin(n.config.DataDir, fmt.Sprint(asidePrefix, time.Now().UnixMilli()))
	n.log.Error("the database is damaged; putting it aside until its replicas are rebuilt from the other nodes", "to", aside, "err", err)
	if err := errors.Join(fsys.Rename(o.Dir, aside), engine.SyncDir(fsys, n.config.DataDir)); err != nil {
		return nil, fmt.Errorf("put the damaged database aside: %w", err)
	}
	return store.Open(o)
}

// recoverAsides copies the states that are still missing from the databases that earlier runs have put
// aside. The errors that caused that may have passed, and no other node may have those states.
func (n *Node) recoverAsides(fsys engine.FS, names []string) {
	for _, name := range names {
		if err := n.recoverAside(fsys, fsys.PathJoin(n.config.DataDir, name)); err != nil {
			n.log.Warn("cannot read all of the database that was put aside", "directory", name, "err", engine.Brief(err))
		}
	}
}

func (n *Node) recoverAside(fsys engine.FS, dir string) error {
	if err := engine.CheckManifest(fsys, fsys.PathJoin(dir, "engine")); err != nil {
		return err
	}
	old, err := store.Open(store.Options{Dir: dir, FS: fsys, Logger: n.log, OnFatal: n.die})
	if err != nil {
		return err
	}
	held, err := old.Replicas()
	for _, record := range n.raftLog.Records() {
		if !record.Tombstone && slices.Contains(held, record.ID.Shard) {
			err = errors.Join(err, copyState(old, n.db, record.ID.Shard))
		}
	}
	return errors.Join(err, n.db.Flush(), old.Close())
}

// copyState installs the state of a shard in another database, if that has none or an older one.
func copyState(from, to *store.DB, shard kv.ShardID) error {
	source, err := from.OpenReplica(shard, nil)
	if err != nil || source.Applied().Index == 0 {
		return err
	}
	target, err := to.OpenReplica(shard, source.Descriptor())
	if err != nil || target.Applied().Index >= source.Applied().Index {
		return err
	}
	image, err := source.Image()
	if err != nil {
		return err
	}
	var writing sync.WaitGroup
	r, w := io.Pipe()
	writing.Go(func() {
		_, err := image.WriteTo(w)
		w.CloseWithError(errors.Join(err, image.Close()))
	})
	staged, err := target.Stage(r)
	r.CloseWithError(err)
	if writing.Wait(); err != nil {
		return err
	}
	return errors.Join(staged.Install(), staged.Close())
}

// asides returns the databases that were put aside.
func (n *Node) asides() []string {
	names, _ := n.world.FS.List(n.config.DataDir) // it was readable a moment ago, and is asked again
	return slices.DeleteFunc(names, func(name string) bool { return !strings.HasPrefix(name, asidePrefix) })
}

// removeAside removes the databases that were put aside, if every replica has a state again. It
// reports whether any is left.
func (n *Node) removeAside() bool {
	names := n.asides()
	if len(names) == 0 {
		return false
	}
	if slices.ContainsFunc(n.host.Replicas(), func(r *raftnode.Replica) bool {
		// A founding member begins with a state, but cannot run on it if its log was truncated.
		return r.ID().Shard != kv.MetaShard && (r.Machine().Applied().Index == 0 || r.Status().Role == kv.RoleStopped)
	}) || n.db.Flush() != nil {
		return true
	}
	for _, name := range names {
		n.log.Info("all replicas are rebuilt; removing the damaged database", "directory", name)
		if err := n.world.FS.RemoveAll(n.world.FS.PathJoin(n.config.DataDir, name)); err != nil {
			n.log.Warn("cannot remove the damaged database", "directory", name, "err", err)
		}
	}
	return false
}
