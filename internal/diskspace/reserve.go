// Package diskspace measures the disk of a node, and decides what the node does as it fills up.
//
// A node whose disk fills up reacts in this order (kv.DiskReserve gives the size of the reserve):
//
//  1. Below twice the reserve it shortens its Raft logs and frees even small amounts of deleted data.
//     It keeps nothing for convenience any more (spare.go).
//  2. Below the reserve it refuses writes that add data (storage_full, not applied). The control
//     plane moves its leaders and replicas to nodes with free space. Reads, deletes, expiry, elections
//     and changes of the cluster continue.
//  3. Below half of the reserve it refuses such writes and snapshots from other nodes' leaders too,
//     and deletes its ballast: a file that holds space for the case that another program fills the disk.
//  4. Tables cannot take the last bytes, the floor. A flush, compaction or snapshot that meets it is
//     retried until it succeeds. Nothing is lost: the Raft log holds what is not flushed.
//  5. If even an entry or a vote cannot be written, the node stops, because it may only acknowledge
//     what is on disk. server.Run starts it again when the floor is free.
package diskspace

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/raftnode"
	"github.com/quorate-db/quorate/store/engine"
)

const (
	// reserveFresh is the maximum age of the figure of free space. Every write needs it.
	reserveFresh = 100 * time.Millisecond
	ballastFile  = "reserve"
)

// diskLevel is how full a disk is.
type diskLevel int

const (
	levelRoomy diskLevel = iota
	levelLow
	levelRefusesClients
	levelRefusesEntries // and clients
	levelExhausted      // not even deletes fit
)

// diskState is a reading of the disk. Its sizes are zero if the file system reports none.
type diskState struct {
	level      diskLevel
	free, size int64
}

// ballastOf and floorOf return the sizes of the ballast and of the floor on a file system.
func ballastOf(size int64) int64 { return min(kv.DiskReserve(size)/2, 32<<20) }
func floorOf(size int64) int64   { return min(kv.DiskReserve(size)/8, 8<<20) }

// Reserve tracks how much of the reserve is left on the disk of the data directory. It implements
// raftnode.Reserve.
type Reserve struct {
	fs      engine.FS
	dir     string
	ballast bool // it keeps one

	last atomic.Pointer[diskState]

	mu        sync.Mutex   // held while reading, which may take long on a failing disk
	read      time.Time    // guarded by mu
	allocated bool         // guarded by mu; this process has made the ballast, and not deleted it
	obsolete  func() int64 // guarded by mu; see countAsFree
}

// NewReserve returns the Reserve of a data directory. With ballast, it keeps a ballast file.
func NewReserve(fs engine.FS, dir string, ballast bool) *Reserve {
	return &Reserve{fs: fs, dir: dir, ballast: ballast}
}

// Size returns the size of the file system, 0 if it reports none.
func (r *Reserve) Size() int64 { return r.current().size }

// Floor returns the last bytes of the disk, which tables cannot take.
func (r *Reserve) Floor() int64 { return floorOf(r.Size()) }

// countAsFree sets the function that returns the bytes that are about to be free, because compactions
// replace them. The reserve is there for these, so they do not cause a refusal of writes.
func (r *Reserve) countAsFree(obsolete func() int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.obsolete = obsolete
}

// current returns the state of the disk. While one caller reads it, the others get the old state.
func (r *Reserve) current() diskState {
	if r.mu.TryLock() {
		if now := time.Now(); r.read.IsZero() || now.Sub(r.read) >= reserveFresh {
			r.read = now
			r.last.Store(r.readLocked())
		}
		r.mu.Unlock()
	}
	if last := r.last.Load(); last != nil {
		return *last
	}
	return diskState{}
}

func (r *Reserve) readLocked() *diskState {
	last := r.last.Load()
	if r.ballast && last == nil {
		_ = r.fs.Remove(r.fs.PathJoin(r.dir, ballastFile)) // an earlier process's may be incomplete
	}
	u, err := r.fs.GetDiskUsage(r.dir)
	if err != nil { // file systems that report no usage are taken as empty
		return &diskState{}
	}
	s := &diskState{free: int64(u.AvailBytes), size: int64(u.TotalBytes)}
	reserve, room := kv.DiskReserve(s.size), s.free
	if r.ballast && !r.allocated {
		room -= ballastOf(s.size) // deleting the ballast makes no room for more data
	}
	if r.obsolete != nil && reserve/2 <= room && room < 2*reserve {
		room += r.obsolete()
	}
	resume := reserve
	if last != nil && last.level >= levelRefusesClients {
		resume += reserve / 16 // or every flush would change the level
	}
	switch {
	case room >= 2*reserve:
	case room >= resume:
		s.level = levelLow
	case room >= reserve/2:
		s.level = levelRefusesClients
	case s.free >= floorOf(s.size)/4 || r.allocated:
		s.level = levelRefusesEntries
	default:
		s.level = levelExhausted
	}
	if path := r.fs.PathJoin(r.dir, ballastFile); r.allocated && s.level >= levelRefusesEntries {
		r.allocated = r.fs.Remove(path) != nil && exists(r.fs, path)
	} else if r.ballast && !r.allocated && s.level <= levelLow {
		r.allocated = true
		allocate(r.fs, path, ballastOf(s.size))
	}
	return s
}

func exists(fs engine.FS, path string) bool {
	_, err := fs.Stat(path)
	return err == nil
}

// allocate makes an empty file that holds space. A node works without it, so errors do not count: some
// file systems cannot do this.
func allocate(fs engine.FS, path string, bytes int64) {
	if f, err := fs.Create(path, "reserve"); err == nil {
		_ = f.Preallocate(0, bytes)
		_ = f.Close()
	}
}

// forClients returns an error if clients' writes that add data are refused.
func (r *Reserve) forClients() error { return r.refusing(levelRefusesClients) }

// ForEntries returns an error if such writes are refused from other nodes' leaders too.
func (r *Reserve) ForEntries() error { return r.refusing(levelRefusesEntries) }

const fullHelp = "delete keys, add a node, or enlarge the disk"

func (r *Reserve) refusing(from diskLevel) error {
	if r.current().level < from {
		return nil
	}
	return kv.Errorf(kv.CodeStorageFull, kv.OutcomeNotApplied, "the node's disk is full: %s", fullHelp)
}

// Left implements raftnode.Reserve.
func (r *Reserve) Left() bool { return r.current().level < levelExhausted }

// AddsData implements raftnode.Reserve.
func (r *Reserve) AddsData(command []byte) bool {
	var c kvpb.Command
	return proto.Unmarshal(command, &c) != nil || addsData(&c)
}

// LogBudget returns the bounds of the Raft logs that suit the disk.
func (r *Reserve) LogBudget() raftnode.LogBudget {
	s, b := r.current(), raftnode.DefaultLogBudget
	if s.size == 0 {
		return b
	}
	b.Usual = min(b.Usual, max(s.size/40, 1<<20))
	// The logs lower the free space as they grow, so they end at a fifth of what was free before.
	b.Most = max(min(b.Most, s.size/10), s.free/4, b.Usual)
	if s.level >= levelLow {
		b.Usual, b.Most = b.Usual/2, b.Usual
	}
	return b
}

// IsFull reports whether an error was caused by a full disk.
func IsFull(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) || kv.CodeOf(err) == kv.CodeStorageFull
}

// reservePoll is how often a node that has stopped looks whether it may start.
const reservePoll = time.Second

// Await deletes the ballast of a data directory, and returns when the floor is free, or ctx's
// error.
func Await(ctx context.Context, fs engine.FS, dir string, why error, log *slog.Logger) error {
	log.Error("the disk is full: the node has stopped and restarts when there is free space", "dir", dir, "err", why.Error())
	_ = fs.Remove(fs.PathJoin(dir, ballastFile)) // it may be gone already
	tick := time.NewTicker(reservePoll)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
		}
		u, err := fs.GetDiskUsage(dir)
		if err != nil {
			return errors.Join(why, fmt.Errorf("read the free space of %s: %w", dir, err))
		}
		if int64(u.AvailBytes) >= floorOf(int64(u.TotalBytes)) {
			log.Info("the disk has free space again: restarting", "free", u.AvailBytes)
			return nil
		}
	}
}
