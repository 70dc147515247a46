package server

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/store/engine"
)

// diskFresh is the maximum age of disk figures. The engines' figures are costly.
const diskFresh = time.Second

// diskUsage measures the disk of the data directory.
type diskUsage struct {
	fs      engine.FS
	dir     string
	now     func() time.Time
	dbs     func() int64 // bytes of the files that the engines account for
	rest    []string     // directories with few files, which are listed
	reserve *diskReserve
	keeper  *diskKeeper

	last atomic.Pointer[diskFigures]

	mu   sync.Mutex // held while reading, which may take long on a failing disk
	read time.Time  // guarded by mu: when last was read
}

// diskOf returns the diskUsage of a node whose storage is open.
func diskOf(n *Node, reserve *diskReserve) *diskUsage {
	fs, dir := n.world.FS, n.config.DataDir
	reserve.countAsFree(func() int64 { return n.db.Metrics().ObsoleteBytes })
	return &diskUsage{
		fs: fs, dir: dir, now: n.world.Now, reserve: reserve, keeper: newDiskKeeper(reserve, n.log),
		dbs:  func() int64 { return n.db.Metrics().DiskBytes + n.raftLog.Stats().DiskBytes },
		rest: []string{fs.PathJoin(dir, "bolt"), fs.PathJoin(dir, "snapshots"), fs.PathJoin(dir, "store", "staging")},
	}
}

// diskUse returns what the disk of a node holds.
func (n *Node) diskUse() kv.DiskUse {
	data, state := n.disk.keeper.data.Load(), n.disk.reserve.current()
	return kv.DiskUse{
		LiveBytes: data.Live, HistoryBytes: data.History, ReclaimableBytes: data.Reclaimable + n.db.Metrics().ObsoleteBytes,
		LogBytes: n.raftLog.Stats().DiskBytes, DiskSize: state.size, DiskFull: state.level >= levelRefusesClients,
	}
}

// diskFigures are bytes: used by the data directory, and free and total on its file system. An
// unknown figure is zero.
type diskFigures struct{ UsedBytes, FreeBytes, SizeBytes int64 }

// usage returns figures that may be a little old. While one caller refreshes them, the others
// get the old ones, so a disk that hangs blocks only one caller.
func (d *diskUsage) usage() diskFigures {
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
	return diskFigures{}
}

func (d *diskUsage) figures() *diskFigures {
	f := &diskFigures{UsedBytes: d.dbs()}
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
func (d *diskUsage) sizeOf(dir string) int64 {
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
