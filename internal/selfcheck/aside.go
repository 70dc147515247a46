package selfcheck

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/quorate-db/quorate/internal/reread"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode"
	"github.com/quorate-db/quorate/raftnode/raftlog"
	"github.com/quorate-db/quorate/store"
	"github.com/quorate-db/quorate/store/engine"
)

// OpenStore opens a database. It returns engine.ErrCorrupt for one that is damaged, or marked as such.
func OpenStore(o store.Options) (*store.DB, error) {
	why, err := reread.ReadFile(o.FS, o.FS.PathJoin(o.Dir, damagedMarker))
	if err == nil {
		return nil, fmt.Errorf("%w: %s", engine.ErrCorrupt, strings.TrimSpace(string(why)))
	} else if !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	if err := engine.CheckManifest(o.FS, o.FS.PathJoin(o.Dir, "engine")); err != nil {
		return nil, err
	}
	db, err := store.Open(o)
	if err != nil {
		return nil, err
	}
	if _, err := db.Absorbed(); err != nil {
		return nil, errors.Join(err, db.Close())
	}
	return db, nil
}

// ReplaceStore puts aside a database that OpenStore has found damaged, if there are other nodes, and opens
// an empty one. The replicas keep their logs and votes, and fetch their states.
func (m *Monitor) ReplaceStore(o store.Options, damage error) (*store.DB, error) {
	if len(m.Others()) == 0 {
		return nil, fmt.Errorf("%w. No other node has a copy: keep the data directory, and restore a backup into a new cluster", damage)
	}
	aside := m.FS.PathJoin(m.Dir, fmt.Sprint(asidePrefix, time.Now().UnixMilli()))
	m.Log.Error("the database is damaged; putting it aside until its replicas are rebuilt from the other nodes", "to", aside, "err", damage)
	if err := errors.Join(m.FS.Rename(o.Dir, aside), engine.SyncDir(m.FS, m.Dir)); err != nil {
		return nil, fmt.Errorf("put the damaged database aside: %w", err)
	}
	return store.Open(o)
}

// Asides returns the paths of the databases in a data directory that were put aside.
func Asides(fsys engine.FS, dir string) (paths []string) {
	names, _ := fsys.List(dir) // it was readable a moment ago, and is asked again
	for _, name := range names {
		if strings.HasPrefix(name, asidePrefix) {
			paths = append(paths, fsys.PathJoin(dir, name))
		}
	}
	return paths
}

// Salvage copies the states that db still lacks from a database that an earlier run has put aside. The
// errors that caused that may have passed, and no other node may have those states.
func Salvage(aside store.Options, db *store.DB, logs *raftlog.Shared) error {
	if err := engine.CheckManifest(aside.FS, aside.FS.PathJoin(aside.Dir, "engine")); err != nil {
		return err
	}
	old, err := store.Open(aside)
	if err != nil {
		return err
	}
	held, err := old.Replicas()
	for _, record := range logs.Records() {
		if !record.Tombstone && slices.Contains(held, record.ID.Shard) {
			err = errors.Join(err, copyState(old, db, record.ID.Shard))
		}
	}
	return errors.Join(err, db.Flush(), old.Close())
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

// removeAside removes the databases that were put aside, if every replica has a state again. It
// reports whether any is left.
func (m *Monitor) removeAside() bool {
	paths := Asides(m.FS, m.Dir)
	if len(paths) == 0 {
		return false
	}
	if slices.ContainsFunc(m.Host.Replicas(), func(r *raftnode.Replica) bool {
		// A founding member begins with a state, but cannot run on it if its log was truncated.
		return r.ID().Shard != kv.MetaShard && (r.Machine().Applied().Index == 0 || r.Status().Role == kv.RoleStopped)
	}) || m.Store.Flush() != nil {
		return true
	}
	for _, path := range paths {
		m.Log.Info("all replicas are rebuilt; removing the damaged database", "directory", m.FS.PathBase(path))
		if err := m.FS.RemoveAll(path); err != nil {
			m.Log.Warn("cannot remove the damaged database", "directory", m.FS.PathBase(path), "err", err)
		}
	}
	return false
}
