package raftlog

import (
	"fmt"
	"os"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// breakerFS is the file system that the database is given: one that follows its
// breaker.
type breakerFS struct {
	vfs.FS
	breaker *breaker
}

// Unwrap returns the underlying file system.
func (fs breakerFS) Unwrap() vfs.FS { return fs.FS }

// file opens a file for writing.
func (fs breakerFS) file(what, name string, open func() (vfs.File, error)) (vfs.File, error) {
	role := roleOf(fs.PathBase(name))
	file := vfs.NewMemFile(nil) // returned if no file was created; nothing is ever written to it
	err := fs.breaker.change(what+" "+fs.PathBase(name), role.vital, func() error {
		opened, err := open()
		if err == nil {
			file = opened
		}
		return err
	})
	if err != nil {
		fs.breaker.pause(pauseTime)
		return nil, err
	}
	f := &breakerFile{File: file, name: fs.PathBase(name), role: role, breaker: fs.breaker}
	if role.wal {
		if info, err := file.Stat(); err == nil {
			f.size = info.Size() // one that is used again is overwritten from its start
		}
	}
	return f, nil
}

// Create creates a file.
func (fs breakerFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	return fs.file("create", name, func() (vfs.File, error) { return fs.FS.Create(name, c) })
}

// OpenReadWrite opens a file for writing.
func (fs breakerFS) OpenReadWrite(name string, c vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	return fs.file("open", name, func() (vfs.File, error) { return fs.FS.OpenReadWrite(name, c, opts...) })
}

// ReuseForWrite renames a file and opens it for writing.
func (fs breakerFS) ReuseForWrite(oldname, newname string, c vfs.DiskWriteCategory) (vfs.File, error) {
	return fs.file("reuse", newname, func() (vfs.File, error) { return fs.FS.ReuseForWrite(oldname, newname, c) })
}

// OpenDir opens a directory to be synced.
func (fs breakerFS) OpenDir(name string) (vfs.File, error) {
	file, err := fs.FS.OpenDir(name)
	if err != nil {
		return nil, err
	}
	return &breakerFile{File: file, name: "directory", breaker: fs.breaker}, nil
}

// Open opens a file to be read. One that the breaker kept from the disk is not
// there.
func (fs breakerFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	file, err := fs.FS.Open(name, opts...)
	if err != nil && fs.breaker.err() != nil {
		fs.breaker.pause(pauseTime)
	}
	return file, err
}

func (fs breakerFS) name(what, path string, do func() error) error {
	base := fs.PathBase(path)
	return fs.breaker.change(what+" "+base, roleOf(base).vital, do)
}

// Link creates another name for a file.
func (fs breakerFS) Link(oldname, newname string) error {
	return fs.name("link", newname, func() error { return fs.FS.Link(oldname, newname) })
}

// Rename renames a file.
func (fs breakerFS) Rename(oldname, newname string) error {
	return fs.name("rename", newname, func() error { return fs.FS.Rename(oldname, newname) })
}

// Remove removes a file. That it stays is never fatal.
func (fs breakerFS) Remove(name string) error {
	return fs.breaker.change("remove", false, func() error { return fs.FS.Remove(name) })
}

// RemoveAll removes a tree.
func (fs breakerFS) RemoveAll(name string) error {
	return fs.breaker.change("remove", false, func() error { return fs.FS.RemoveAll(name) })
}

// MkdirAll creates directories.
func (fs breakerFS) MkdirAll(dir string, perm os.FileMode) error {
	return fs.breaker.change("make directory", false, func() error { return fs.FS.MkdirAll(dir, perm) })
}

// breakerFile is a file that may be written or synced, or a directory.
type breakerFile struct {
	vfs.File
	name    string // without its directory
	role    role
	breaker *breaker

	offset, size int64 // of a write-ahead log: where Write continues, and where the file ends
}

func (f *breakerFile) write(p []byte, do func() (int, error)) (int, error) {
	n := len(p)
	err := f.breaker.change("write to "+f.name, f.role.vital, func() (err error) {
		if n, err = do(); err != nil && f.role.vital {
			n = len(p) // as change reports it
		}
		return err
	})
	return n, err
}

// Write appends to the file.
func (f *breakerFile) Write(p []byte) (int, error) {
	return f.write(p, func() (int, error) {
		if f.role.wal {
			if err := f.extend(int64(len(p))); err != nil {
				return 0, err
			}
		}
		return f.File.Write(p)
	})
}

const (
	pageBytes = 4 << 10
	// extendBytes is by how much a write-ahead log grows at a time.
	extendBytes = 32 * pageBytes
)

// extend makes room for the next n bytes of a write-ahead log, with zeros. A sync then writes
// nothing but data. If each write made the file longer, each sync would also write the file
// system's journal, which takes a third longer. Writes of a page or more would take twice the bytes.
func (f *breakerFile) extend(n int64) error {
	f.offset += n
	if f.offset <= f.size || n >= pageBytes {
		f.size = max(f.size, f.offset)
		return nil
	}
	// Page by page: Linux caches one large write as a unit, and counts all of it as dirty after each change.
	for zeros := make([]byte, pageBytes); f.size < f.offset+extendBytes; {
		n, err := f.File.WriteAt(zeros[f.size%pageBytes:], f.size)
		if f.size += int64(n); err != nil {
			return err
		}
	}
	return nil
}

// WriteAt writes somewhere.
func (f *breakerFile) WriteAt(p []byte, offset int64) (int, error) {
	return f.write(p, func() (int, error) { return f.File.WriteAt(p, offset) })
}

// Stat describes the file. Pebble wants the size of a reused write-ahead log only for an event, but
// panics after an error. So that log then counts as empty.
func (f *breakerFile) Stat() (vfs.FileInfo, error) {
	info, err := f.File.Stat()
	if err != nil && f.role.wal {
		return vfs.NewMemFile(nil).Stat()
	}
	return info, err
}

// Preallocate reserves space. On a full disk this may be the first operation to fail.
func (f *breakerFile) Preallocate(offset, length int64) error {
	return f.breaker.change("extend "+f.name, f.role.vital, func() error { return f.File.Preallocate(offset, length) })
}

// sync runs a sync of any kind. Every failure is fatal, because a retry can succeed although
// the data was dropped (L5).
func (f *breakerFile) sync(do func() error) error {
	return f.breaker.change("sync "+f.name, true, func() error {
		start := time.Now()
		err := do()
		if err == nil && f.role.wal && f.breaker.onSync != nil {
			f.breaker.onSync(time.Since(start))
		}
		return err
	})
}

// Sync makes the file durable.
func (f *breakerFile) Sync() error { return f.sync(f.File.Sync) }

// SyncData makes the file's data durable.
func (f *breakerFile) SyncData() error { return f.sync(f.File.SyncData) }

// SyncTo starts to make a prefix durable.
func (f *breakerFile) SyncTo(length int64) (full bool, err error) {
	err = f.breaker.change("sync "+f.name, true, func() (err error) {
		full, err = f.File.SyncTo(length)
		return err
	})
	return full, err
}

// Close closes the file, also after the breaker has tripped.
func (f *breakerFile) Close() error {
	err := f.File.Close()
	if err != nil && f.role.vital {
		f.breaker.trip(fmt.Errorf("close %s: %w", f.name, err))
		return nil
	}
	return err
}
