// Package reread repeats reads that fail with EIO. A disk returns that error for a bad block, but also
// while a controller resets or network storage is away. Writes and syncs are never repeated: the second
// one may succeed without having written anything.
package reread

import (
	"errors"
	"io"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// pauses precede the repetitions of one read. They are short, because Pebble may hold locks.
var pauses = [...]time.Duration{0, 0, 10 * time.Millisecond, 50 * time.Millisecond, 200 * time.Millisecond}

// insistPause precedes each further repetition that Insist allows.
const insistPause = 500 * time.Millisecond

// MayPass reports whether err is a read error that proves nothing about the stored bytes.
func MayPass(err error) bool { return errors.Is(err, syscall.EIO) }

// FS is a file system that repeats failed reads of files and directories.
type FS struct {
	vfs.FS
	sleep  func(time.Duration)
	budget atomic.Int64 // of Insist, in nanoseconds
}

// New returns an FS that pauses with sleep, or with time.Sleep if that is nil.
func New(inner vfs.FS, sleep func(time.Duration)) *FS {
	if sleep == nil {
		sleep = time.Sleep
	}
	return &FS{FS: inner, sleep: sleep}
}

// Wrap returns a file system that repeats reads: fs itself if one of its layers does.
func Wrap(fs vfs.FS) vfs.FS {
	for layer := fs; layer != nil; layer = layer.Unwrap() {
		if _, ok := layer.(*FS); ok {
			return fs
		}
	}
	return New(fs, nil)
}

// Insist lets reads that keep failing wait for so much longer, all together. Zero ends that.
func (f *FS) Insist(budget time.Duration) { f.budget.Store(int64(budget)) }

// Unwrap implements vfs.FS.
func (f *FS) Unwrap() vfs.FS { return f.FS }

func repeat[T any](f *FS, read func() (T, error)) (T, error) {
	for attempt := 0; ; attempt++ {
		result, err := read()
		switch {
		case err == nil || !MayPass(err):
			return result, err
		case attempt < len(pauses):
			f.sleep(pauses[attempt])
		case f.budget.Add(-int64(insistPause)) >= 0:
			f.sleep(insistPause)
		default:
			return result, err
		}
	}
}

// Open implements vfs.FS.
func (f *FS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	return f.wrap(repeat(f, func() (vfs.File, error) { return f.FS.Open(name, opts...) }))
}

// Create implements vfs.FS.
func (f *FS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	return f.wrap(f.FS.Create(name, c))
}

// OpenReadWrite implements vfs.FS.
func (f *FS) OpenReadWrite(name string, c vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	return f.wrap(f.FS.OpenReadWrite(name, c, opts...))
}

// ReuseForWrite implements vfs.FS.
func (f *FS) ReuseForWrite(oldname, newname string, c vfs.DiskWriteCategory) (vfs.File, error) {
	return f.wrap(f.FS.ReuseForWrite(oldname, newname, c))
}

func (f *FS) wrap(opened vfs.File, err error) (vfs.File, error) {
	if err != nil {
		return nil, err
	}
	return file{opened, f}, nil
}

// OpenDir implements vfs.FS.
func (f *FS) OpenDir(name string) (vfs.File, error) {
	return repeat(f, func() (vfs.File, error) { return f.FS.OpenDir(name) })
}

// List implements vfs.FS.
func (f *FS) List(dir string) ([]string, error) {
	return repeat(f, func() ([]string, error) { return f.FS.List(dir) })
}

// Stat implements vfs.FS.
func (f *FS) Stat(name string) (vfs.FileInfo, error) {
	return repeat(f, func() (vfs.FileInfo, error) { return f.FS.Stat(name) })
}

type file struct {
	vfs.File
	fs *FS
}

func (f file) Read(p []byte) (int, error) {
	return repeat(f.fs, func() (int, error) {
		n, err := f.File.Read(p)
		if n > 0 && MayPass(err) {
			err = nil // the offset has moved, and the next read meets the error again
		}
		return n, err
	})
}

func (f file) ReadAt(p []byte, offset int64) (int, error) {
	return repeat(f.fs, func() (int, error) { return f.File.ReadAt(p, offset) })
}

func (f file) Stat() (vfs.FileInfo, error) { return repeat(f.fs, f.File.Stat) }

// ReadFile returns the content of a file.
func ReadFile(fsys vfs.FS, path string) ([]byte, error) {
	f, err := fsys.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(f)
}
