package raftnode

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sync/semaphore"

	"github.com/quorate-db/quorate/internal/disk/pebbleutil"
	"github.com/quorate-db/quorate/internal/task"
	"github.com/quorate-db/quorate/kv"
)

const (
	// marksEvery is how old the marks on disk may be while entries are written.
	marksEvery = 200 * time.Millisecond
	// destroyedKept is how long the mark of a destroyed replica is kept. A log store that is
	// cut short loses what was written last.
	destroyedKept = time.Hour
)

// position is where a log ends. Positions compare as Raft compares logs.
type position struct{ term, index uint64 }

func (p position) before(q position) bool {
	return p.term < q.term || p.term == q.term && p.index < q.index
}

// mark records, outside of the log store, what a replica has promised (R16).
type mark struct {
	end       position // of the log, as far as it was synced
	voted     uint64   // the newest term in which the replica has voted
	destroyed int64    // when it was destroyed, in Unix milliseconds; 0: it was not
}

func destroyedNow() mark { return mark{destroyed: time.Now().UnixMilli()} }

// marks stores the marks of a node's replicas in two files that are written alternately, so
// that a crash can damage only one. The format is
//
//	magic(8) number(8) count(8) {shard incarnation term index voted destroyed}… crc32c of all before(4)
//
// with little-endian integers. Bytes after that belong to an earlier, longer version. The files
// are written after the logs, so a mark is never ahead of its log.
type marks struct {
	fs  vfs.FS
	dir string
	log *slog.Logger

	wake    chan struct{}
	writing *semaphore.Weighted // held over a write of a file

	mu     sync.Mutex
	all    map[kv.ServerID]mark
	dirty  bool   // the files are older than all
	number uint64 // of the newest file
	broken bool   // the last write failed
}

const (
	marksMagic       = "QUORMRK1"
	marksHeaderBytes = 24
	markBytes        = 48
)

// openMarks reads the marks in a directory, which exists. Files that are missing or
// damaged are no error: then less is known.
func openMarks(fs vfs.FS, dir string, log *slog.Logger, node kv.NodeID) *marks {
	m := &marks{fs: fs, dir: dir, log: log, wake: make(chan struct{}, 1), writing: semaphore.NewWeighted(1), all: map[kv.ServerID]mark{}}
	for turn := range uint64(2) {
		all, number, err := m.read(turn, node)
		if err != nil {
			log.Warn("cannot read how far the Raft logs were synced", "file", m.path(turn), "err", err)
		} else if number > m.number {
			m.all, m.number = all, number
		}
	}
	return m
}

func (m *marks) path(number uint64) string {
	return m.fs.PathJoin(m.dir, fmt.Sprintf("synced.%d", number%2))
}

func (m *marks) read(turn uint64, node kv.NodeID) (map[kv.ServerID]mark, uint64, error) {
	f, err := m.fs.Open(m.path(turn))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, 0, nil
	}
	if err != nil {
		return nil, 0, err
	}
	data, err := io.ReadAll(f)
	if err := errors.Join(err, f.Close()); err != nil {
		return nil, 0, err
	}
	return decodeMarks(data, node)
}

func decodeMarks(data []byte, node kv.NodeID) (map[kv.ServerID]mark, uint64, error) {
	if len(data) < marksHeaderBytes+4 || string(data[:8]) != marksMagic {
		return nil, 0, errors.New("not a file of marks")
	}
	number, count := binary.LittleEndian.Uint64(data[8:]), binary.LittleEndian.Uint64(data[16:])
	if count > uint64(len(data)-marksHeaderBytes-4)/markBytes {
		return nil, 0, fmt.Errorf("%d marks in %d bytes", count, len(data))
	}
	end := marksHeaderBytes + int(count)*markBytes
	if crc32.Checksum(data[:end], crc32.MakeTable(crc32.Castagnoli)) != binary.LittleEndian.Uint32(data[end:]) {
		return nil, 0, errors.New("the checksum does not match")
	}
	all := make(map[kv.ServerID]mark, count)
	for at := marksHeaderBytes; at < end; at += markBytes {
		field := func(i int) uint64 { return binary.LittleEndian.Uint64(data[at+8*i:]) }
		id := kv.ServerID{Node: node, Shard: kv.ShardID(field(0)), Incarnation: field(1)}
		all[id] = mark{end: position{field(2), field(3)}, voted: field(4), destroyed: int64(field(5))}
	}
	return all, number, nil
}

func (m *marks) encodeLocked() []byte {
	out := make([]byte, 0, marksHeaderBytes+len(m.all)*markBytes+4)
	out = append(out, marksMagic...)
	out = binary.LittleEndian.AppendUint64(out, m.number)
	out = binary.LittleEndian.AppendUint64(out, uint64(len(m.all)))
	for id, k := range m.all {
		for _, v := range []uint64{uint64(id.Shard), id.Incarnation, k.end.term, k.end.index, k.voted, uint64(k.destroyed)} {
			out = binary.LittleEndian.AppendUint64(out, v)
		}
	}
	return binary.LittleEndian.AppendUint32(out, crc32.Checksum(out, crc32.MakeTable(crc32.Castagnoli)))
}

func (m *marks) get(id kv.ServerID) mark {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.all[id]
}

// change changes a replica's mark. It waits for no disk.
func (m *marks) change(id kv.ServerID, do func(*mark)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	k := m.all[id]
	before := k
	if do(&k); k == before {
		return
	}
	m.all[id], m.dirty = k, true
	select {
	case m.wake <- struct{}{}:
	default:
	}
}

// destroyed returns the replicas that are marked as destroyed, by shard and incarnation.
func (m *marks) destroyed() []kv.ServerID {
	m.mu.Lock()
	defer m.mu.Unlock()
	var ids []kv.ServerID
	for id, k := range m.all {
		if k.destroyed != 0 {
			ids = append(ids, id)
		}
	}
	slices.SortFunc(ids, func(a, b kv.ServerID) int {
		return cmp.Or(cmp.Compare(a.Shard, b.Shard), cmp.Compare(a.Incarnation, b.Incarnation))
	})
	return ids
}

// run writes changes to disk until ctx ends.
func (m *marks) run(ctx context.Context) {
	for {
		select {
		case <-m.wake:
		case <-ctx.Done():
			return
		}
		if !task.Pause(ctx, marksEvery) {
			return
		}
		m.save()
	}
}

// save returns when the marks are on disk, or cannot be written. That is logged, and
// the next change tries again.
func (m *marks) save() {
	_ = m.writing.Acquire(context.Background(), 1) // its context does not end
	defer m.writing.Release(1)
	m.mu.Lock()
	if !m.dirty {
		m.mu.Unlock()
		return
	}
	m.dirty = false
	m.number++
	maps.DeleteFunc(m.all, func(_ kv.ServerID, k mark) bool {
		return k.destroyed != 0 && time.Since(time.UnixMilli(k.destroyed)) > destroyedKept
	})
	path, data := m.path(m.number), m.encodeLocked()
	m.mu.Unlock()
	err := m.write(path, data)
	m.mu.Lock()
	first := err != nil && !m.broken
	m.broken = err != nil
	if err != nil {
		m.number-- // the other file is the good one
		m.dirty = true
	}
	m.mu.Unlock()
	if first {
		m.log.Warn("cannot write how far the Raft logs are synced", "file", path, "err", err)
	}
}

// write overwrites a file in place: its size rarely changes, so little more than the data must
// be synced.
func (m *marks) write(path string, data []byte) error {
	_, err := m.fs.Stat(path)
	created := errors.Is(err, fs.ErrNotExist)
	f, err := m.fs.OpenReadWrite(path, WriteCategory)
	if err != nil {
		return err
	}
	if _, err = f.WriteAt(data, 0); err == nil {
		err = f.SyncData()
	}
	if err = errors.Join(err, f.Close()); err != nil || !created {
		return err
	}
	return pebbleutil.SyncDir(m.fs, m.dir)
}
