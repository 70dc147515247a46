package server

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"time"

	"github.com/quorate-db/quorate/internal/reread"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/store/engine"
)

const (
	lockFile = "LOCK"
	// startPatience is how long a start waits for read errors to pass.
	startPatience = 15 * time.Second
)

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
	data, err := reread.ReadFile(fsys, path)
	if errors.Is(err, fs.ErrNotExist) {
		if _, err := fsys.Stat(fsys.PathJoin(dir, "raftlog")); err == nil {
			return fmt.Errorf("%s is missing: %w", path, errDamagedFile)
		}
	} else if err == nil && !json.Valid(data) {
		return fmt.Errorf("%s is not JSON: %w", path, errDamagedFile)
	}
	return nil
}
