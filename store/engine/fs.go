package engine

import (
	"errors"
	"io/fs"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quorate-db/quorate/internal/disk/pebbleutil"
)

// FS is the file system that an engine lives on.
type FS = vfs.FS

// File is an open file of an FS.
type File = vfs.File

// MemFS is a file system in memory; its crashable form can be cloned as a crash
// would leave it.
type MemFS = vfs.MemFS

// CrashCloneCfg sets how much unsynced data survives a crash.
type CrashCloneCfg = vfs.CrashCloneCfg

// DiskFS is the operating system's file system.
func DiskFS() FS { return vfs.Default }

// NewMemFS makes an empty file system in memory.
func NewMemFS() *MemFS { return vfs.NewMem() }

// NewCrashableMemFS makes an empty file system in memory that has CrashClone.
func NewCrashableMemFS() *MemFS { return vfs.NewCrashableMem() }

// WriteFileSynced replaces the file at path by data, whole or not at all, and
// returns when it is durable. The directory must exist.
func WriteFileSynced(fsys FS, path string, data []byte) error {
	tmp := path + ".tmp"
	f, err := fsys.Create(tmp, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	if _, err = f.Write(data); err == nil {
		err = f.Sync()
	}
	if cerr := f.Close(); err == nil {
		err = cerr
	}
	if err != nil {
		return err
	}
	if err := fsys.Rename(tmp, path); err != nil {
		return err
	}
	return SyncDir(fsys, fsys.PathDir(path))
}

// SyncDir makes the entries of a directory durable.
func SyncDir(fsys FS, dir string) error { return pebbleutil.SyncDir(fsys, dir) }

// MkdirSynced creates a directory with missing parents, and returns when their entries are
// durable. It syncs the entry of dir even if dir exists: the process that created it may have
// crashed before it could.
func MkdirSynced(fsys FS, dir string) error {
	parents := []string{fsys.PathDir(dir)}
	for {
		last := parents[len(parents)-1]
		above := fsys.PathDir(last)
		if above == last {
			break
		}
		if _, err := fsys.Stat(last); err == nil {
			break
		} else if !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		parents = append(parents, above)
	}
	if err := fsys.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	for _, parent := range parents {
		if err := SyncDir(fsys, parent); err != nil {
			return err
		}
	}
	return nil
}
