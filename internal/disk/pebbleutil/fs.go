package pebbleutil

import (
	"errors"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
)

const (
	// CategoryFlush is how Pebble marks the files that a flush creates.
	CategoryFlush vfs.DiskWriteCategory = "pebble-memtable-flush"
	// MarkerPrefix begins the name of a marker, such as the one that names the current manifest.
	MarkerPrefix = "marker."
)

// HoldsData reports whether a file of Pebble's is a table or holds the large values of tables. Pebble
// writes such a file again if that fails.
func HoldsData(name string) bool {
	return strings.HasSuffix(name, ".sst") || strings.HasSuffix(name, ".blob")
}

// SyncDir makes the entries of a directory durable.
func SyncDir(fsys vfs.FS, name string) error {
	dir, err := fsys.OpenDir(name)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

// OrderMarkers returns a file system that syncs a directory before it creates a marker there.
// Pebble creates a manifest and then the marker that points to it, and syncs the directory once for
// both. A disk that keeps the second name and loses the first leaves a database that cannot be opened.
func OrderMarkers(fsys vfs.FS) vfs.FS { return orderedFS{fsys} }

type orderedFS struct{ vfs.FS }

func (f orderedFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if strings.HasPrefix(f.PathBase(name), MarkerPrefix) {
		if err := SyncDir(f.FS, f.PathDir(name)); err != nil {
			return nil, err
		}
	}
	return f.FS.Create(name, category)
}

func (f orderedFS) Unwrap() vfs.FS { return f.FS }

// brakedFS delays the creation of tables after a failure.
type brakedFS struct {
	vfs.FS
	brake *Brake
}

func (f brakedFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if HoldsData(name) {
		f.brake.wait(f.brake.delay(category == CategoryFlush))
	}
	return f.FS.Create(name, category)
}

func (f brakedFS) Unwrap() vfs.FS { return f.FS }
