package sim

import (
	"errors"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quorate-db/quorate/internal/testing/faultfs"
)

// errDisk is the error of a disk that was made to fail.
var errDisk = errors.New("sim: the disk fails")

// disk is one node's file system in memory. Syncs take time, and a crash loses what was not
// synced.
type disk struct {
	mem    *vfs.MemFS
	stall  *faultfs.Gate   // blocks writes to the Raft log
	errors *faultfs.Switch // makes writes to the Raft log fail
	room   *faultfs.Switch // makes new tables fail for lack of space
	freeze freezer
	lag    syncLag
	full   atomic.Bool // reports that it is nearly full
	none   atomic.Bool // reports that it is full
	spare  atomic.Bool // without room, staged files still fit
}

func newDisk(mem *vfs.MemFS, rng *rand.Rand, lagMax time.Duration) *disk {
	d := &disk{
		mem:    mem,
		stall:  faultfs.NewGate(func(faultfs.Op) bool { return true }),
		errors: faultfs.NewSwitch(raftLogFiles.And(faultfs.Kinds(faultfs.OpWrite, faultfs.OpSync, faultfs.OpSyncData))),
		lag:    syncLag{rng: rng, max: lagMax},
	}
	d.room = faultfs.NewSwitch(d.tables)
	return d
}

// raftLogFiles chooses the write-ahead log of the Raft log store. Errors are
// confined to it because the database of the state machines answers some of its
// own with a panic, which is right in a process and would end the simulator.
var raftLogFiles faultfs.Match = func(op faultfs.Op) bool {
	return strings.Contains(op.Path, "raftlog") && strings.HasSuffix(op.Path, ".log")
}

// fs returns the file system for a process. The freezer is innermost: an operation that the
// other layers hold back has not begun.
func (d *disk) fs(reads *readErrors) vfs.FS {
	return sized{faultfs.Wrap(d.mem, faultfs.Chain(reads, d.errors, d.room, &d.freeze)), d}
}

// sized is a file system in memory that reports a size.
type sized struct {
	vfs.FS
	d *disk
}

const diskBytes = 100 << 30

// GetDiskUsage implements vfs.FS.
func (s sized) GetDiskUsage(string) (vfs.DiskUsage, error) {
	free := uint64(diskBytes / 2)
	if s.d.full.Load() {
		free = diskBytes / 100
	}
	if s.d.none.Load() {
		free = 0
	}
	return vfs.DiskUsage{AvailBytes: free, TotalBytes: diskBytes, UsedBytes: diskBytes - free}, nil
}

// logWrite delays for the duration of a write to the Raft log.
func (d *disk) logWrite() {
	d.lag.pass()
	if d.lag.on.Load() {
		time.Sleep(time.Duration(d.lag.extra.Load()))
	}
	_ = d.stall.Before(faultfs.Op{}) // never fails
}

// crash returns what is on disk if the machine loses power now: each block that was not synced
// survives with a probability in percent. during runs while nothing can be written.
func (d *disk) crash(percent int, rng *rand.Rand, during func()) *vfs.MemFS {
	d.freeze.operating.Lock()
	defer d.freeze.operating.Unlock()
	return d.crashLocked(percent, rng, during)
}

func (d *disk) crashLocked(percent int, rng *rand.Rand, during func()) *vfs.MemFS {
	during()
	return d.mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: percent, RNG: rng})
}

// syncLag makes writes to the Raft log take time, so that other things can happen meanwhile. No
// other operation of the file system may take time: the store and Pebble hold mutexes during
// flushes, and virtual time does not advance while a goroutine waits for a mutex. The run would
// hang.
type syncLag struct {
	max   time.Duration
	on    atomic.Bool  // off while the process starts
	extra atomic.Int64 // nanoseconds that a sick disk adds to each

	mu  sync.Mutex
	rng *rand.Rand
}

// pass waits for the duration of one sync. Most are fast; one in 32 is slow.
func (l *syncLag) pass() {
	if l.max <= 0 || !l.on.Load() {
		return
	}
	l.mu.Lock()
	limit := l.max / 8
	if l.rng.IntN(32) == 0 {
		limit = l.max
	}
	d := time.Duration(l.rng.Int64N(int64(limit) + 1))
	l.mu.Unlock()
	time.Sleep(d)
}

// freezer lets a crash happen between operations, because the file system in memory cannot be
// cloned during some of them. It can be armed to call a function before the n-th operation from
// now that changes the disk.
type freezer struct {
	operating sync.RWMutex // held for reading by operations that change the disk

	mu    sync.Mutex
	armed func() // called with operating held for writing
	left  int
}

// arm has f called before the n-th operation that changes the disk, nil disarms.
// It reports whether an earlier function was still armed.
func (f *freezer) arm(n int, call func()) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	was := f.armed != nil
	f.armed, f.left = call, n
	return was
}

func (f *freezer) due() func() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.armed == nil {
		return nil
	}
	if f.left--; f.left > 0 {
		return nil
	}
	call := f.armed
	f.armed = nil
	return call
}

// Before implements faultfs.Injector.
func (f *freezer) Before(op faultfs.Op) error {
	if !op.Kind.Mutates() {
		return nil
	}
	if call := f.due(); call != nil {
		f.operating.Lock()
		call()
		f.operating.Unlock()
	}
	f.operating.RLock()
	return nil
}

// After implements faultfs.Finisher.
func (f *freezer) After(op faultfs.Op) {
	if op.Kind.Mutates() {
		f.operating.RUnlock()
	}
}

// SlowDisk makes every write of the Raft log take so much longer, until the next crash.
func (n *Node) SlowDisk(by time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.disk.lag.extra.Store(int64(by))
}
