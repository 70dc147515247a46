package diskspace

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate-db/quorate/store/engine"
)

// diskFresh is the maximum age of disk figures. The engines' figures are costly.
const diskFresh = time.Second

// Meter measures the disk of the data directory.
type Meter struct {
	fs   engine.FS
	dir  string
	now  func() time.Time
	dbs  func() int64 // bytes of the files that the engines account for
	rest []string     // directories with few files, which are listed

	last atomic.Pointer[Figures]

	mu   sync.Mutex // held while reading, which may take long on a failing disk
	read time.Time  // guarded by mu: when last was read
}

// NewMeter returns the Meter of a data directory. dbs returns the size of its databases, and rest names
// its other directories.
func NewMeter(fs engine.FS, dir string, now func() time.Time, dbs func() int64, rest ...string) *Meter {
	return &Meter{fs: fs, dir: dir, now: now, dbs: dbs, rest: rest}
}

// Figures are bytes: used by the data directory, and free and total on its file system. An
// unknown figure is zero.
type Figures struct{ UsedBytes, FreeBytes, SizeBytes int64 }

// Read returns figures that may be a little old. While one caller refreshes them, the others
// get the old ones, so a disk that hangs blocks only one caller.
func (d *Meter) Read() Figures {
	if d.mu.TryLock() {
		now := d.now()
		if age := now.Sub(d.read); d.read.IsZero() || age < 0 || age >= diskFresh {
			d.last.Store(d.figures())
			d.read = now
		}
		d.mu.Unlock()
	}
	if last := d.last.Load(); last != nil {
		return *last
	}
	return Figures{}
}

func (d *Meter) figures() *Figures {
	f := &Figures{UsedBytes: d.dbs()}
	for _, dir := range d.rest {
		f.UsedBytes += d.sizeOf(dir)
	}
	// A file system in memory has no size.
	if u, err := d.fs.GetDiskUsage(d.dir); err == nil {
		f.FreeBytes, f.SizeBytes = int64(u.AvailBytes), int64(u.TotalBytes)
	}
	return f
}

// sizeOf returns the total size of the files in a directory and its subdirectories. Files that
// are missing, or are deleted meanwhile, count as zero.
func (d *Meter) sizeOf(dir string) int64 {
	names, err := d.fs.List(dir)
	if err != nil {
		return 0
	}
	var sum int64
	for _, name := range names {
		path := d.fs.PathJoin(dir, name)
		info, err := d.fs.Stat(path)
		switch {
		case err != nil:
		case info.IsDir():
			sum += d.sizeOf(path)
		default:
			sum += info.Size()
		}
	}
	return sum
}
