package engine

import (
	"errors"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quorate-db/quorate/internal/disk/pebbleutil"
)

// smallFS reports the size of its one directory as used.
type smallFS struct {
	FS
	size int64
}

func (f smallFS) GetDiskUsage(dir string) (vfs.DiskUsage, error) {
	names, err := f.List(dir)
	free := f.size
	for _, name := range names {
		if info, err := f.Stat(f.PathJoin(dir, name)); err == nil {
			free -= info.Size()
		}
	}
	return vfs.DiskUsage{AvailBytes: uint64(free), TotalBytes: uint64(f.size)}, err
}

func TestKeepFree(t *testing.T) {
	const size, floor = 8 << 20, 2 << 20
	for _, tc := range []struct {
		name     string
		category vfs.DiskWriteCategory
		want     int // bytes that can be written
	}{
		{"/1.sst", "pebble-compaction", size - floor},
		{"/1.blob", "pebble-blob-file-rewrite", size - floor},
		{"/1.sst", pebbleutil.CategoryFlush, size - floor/2},
		{"/1.log", "pebble-wal", size},
	} {
		f, err := KeepFree(smallFS{NewMemFS(), size}, floor).Create(tc.name, tc.category)
		if err != nil {
			t.Fatal(err)
		}
		written := 0
		for n := 0; err == nil && written < size; written += n {
			n, err = f.Write(make([]byte, 4<<10))
		}
		if written < tc.want || written > tc.want+floorCheckBytes+4<<10 || written < size && !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("%s for %s: %d bytes, then %v; want %d", tc.name, tc.category, written, err, tc.want)
		}
		mustClose(t, f)
	}
}
