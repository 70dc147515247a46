package engine

import (
	"bufio"
	"errors"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quorate-db/quorate/internal/disk/pebbleutil"
)

// tableBufferBytes is how much of a table is written at once. Pebble makes a system call for every
// block of 4 KiB, which takes most of the time of a compaction.
const tableBufferBytes = 128 << 10

// bufferedFS buffers the writes to tables. Pebble writes them from start to end, and syncs them
// before it reads them.
type bufferedFS struct{ FS }

func (f bufferedFS) Create(name string, category vfs.DiskWriteCategory) (File, error) {
	file, err := f.FS.Create(name, category)
	if err != nil || !pebbleutil.HoldsData(name) {
		return file, err
	}
	return bufferedFile{file, bufio.NewWriterSize(file, tableBufferBytes)}, nil
}

// Unwrap implements vfs.FS.
func (f bufferedFS) Unwrap() FS { return f.FS }

type bufferedFile struct {
	File
	w *bufio.Writer
}

func (f bufferedFile) Write(p []byte) (int, error) { return f.w.Write(p) }
func (f bufferedFile) Sync() error                 { return errors.Join(f.w.Flush(), f.File.Sync()) }
func (f bufferedFile) SyncData() error             { return errors.Join(f.w.Flush(), f.File.SyncData()) }
func (f bufferedFile) Close() error                { return errors.Join(f.w.Flush(), f.File.Close()) }

func (f bufferedFile) SyncTo(length int64) (bool, error) {
	if err := f.w.Flush(); err != nil {
		return false, err
	}
	return f.File.SyncTo(length)
}
