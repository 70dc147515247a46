package engine

import (
	"io/fs"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quorate-db/quorate/internal/disk/pebbleutil"
)

// floorCheckBytes is after how many bytes of a file the free space is read again.
const floorCheckBytes = 256 << 10

// KeepFree returns a file system on which tables cannot take the last floor bytes of the disk. Their
// writes fail with ENOSPC before, and Pebble tries again later. That leaves the room for write-ahead
// logs and manifests, whose failure ends the process. A flush may use half of the floor, because it
// allows a log to be truncated.
func KeepFree(fsys FS, floor int64) FS { return floorFS{fsys, floor} }

type floorFS struct {
	FS
	floor int64
}

func (f floorFS) Create(name string, category vfs.DiskWriteCategory) (File, error) {
	file, err := f.FS.Create(name, category)
	if err != nil || !pebbleutil.HoldsData(name) {
		return file, err
	}
	if category == pebbleutil.CategoryFlush {
		f.floor /= 2
	}
	return &floorFile{File: file, fs: f, name: name}, nil
}

// Unwrap implements vfs.FS.
func (f floorFS) Unwrap() FS { return f.FS }

type floorFile struct {
	File
	fs      floorFS
	name    string
	allowed int // bytes that may be written before the next check
}

func (f *floorFile) Write(p []byte) (int, error) {
	if f.allowed < len(p) {
		// A file system that reports no usage is taken as empty.
		if u, err := f.fs.GetDiskUsage(f.fs.PathDir(f.name)); err == nil && int64(u.AvailBytes) < f.fs.floor+int64(len(p)) {
			return 0, &fs.PathError{Op: "write", Path: f.name, Err: syscall.ENOSPC}
		}
		f.allowed = len(p) + floorCheckBytes
	}
	f.allowed -= len(p)
	return f.File.Write(p)
}
