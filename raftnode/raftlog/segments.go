package raftlog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quorate-db/quorate/internal/disk/pebbleutil"
	"github.com/quorate-db/quorate/kv"
)

const (
	// frameBytesMax bounds a frame, unless it has a single operation.
	frameBytesMax = 16 << 20
	// bufferBytesKept bounds the buffer that is kept for the next frame.
	bufferBytesKept = 2 << 20

	segmentPattern = "segment-%012d.log"
)

// segments is the write-ahead log of a Shared with layoutSegments. Entries stay where they are
// written, and an index in memory finds them. Everything else is applied to Pebble without a sync.
// A checkpoint moves the few entries that outlive their segment to Pebble.
type segments struct {
	fs      vfs.FS // follows the breaker
	dir     string
	db      *pebble.DB
	breaker *breaker
	salt    uint64
	size    int64 // at which a segment is closed

	// These belong to the first writer of the queue.
	file    vfs.File // nil before the first write
	number  uint64   // of the newest segment
	end     uint32   // of the newest frame, which may be in the segment before
	applied uint64   // the sequence of the last batch in Pebble
	encoder frameEncoder
	ops     []*operation

	mu      sync.Mutex
	queue   []*writer
	indexes map[replica]*index
	files   []segmentFile // ascending; all but the last are closed, and their operations are applied
	spares  []segmentFile // are no longer needed, and wait to be overwritten
	damaged uint64        // the newest segment in which a read has failed
}

type segmentFile struct {
	number  uint64
	bytes   int64     // of the file, which may be longer than its frames
	used    uint32    // where its synced frames end
	retired time.Time // of a spare
}

// writer is a call of write.
type writer struct {
	operation
	fresh bool          // it needs a new segment
	alone func() error  // runs instead of an operation, while nothing is written
	wake  chan struct{} // closed when it is done, or first in the queue
	done  bool
	err   error
}

func (l *segments) path(number uint64) string {
	return l.fs.PathJoin(l.dir, fmt.Sprintf(segmentPattern, number))
}

// write returns when an operation is on disk and applied. The first writer of the queue writes one
// frame for all that wait, so a lone write wakes no other goroutine.
func (l *segments) write(w *writer) error {
	l.mu.Lock()
	if l.queue = append(l.queue, w); len(l.queue) > 1 {
		w.wake = make(chan struct{})
	}
	l.mu.Unlock()
	if w.wake != nil {
		if <-w.wake; w.done {
			return w.err
		}
	}
	runtime.Gosched() // shards that are about to write then share the sync
	l.mu.Lock()
	n, size := 1, w.bytes()
	for ; n < len(l.queue) && !l.queue[n].fresh && w.alone == nil && l.queue[n].alone == nil; n++ {
		if size += l.queue[n].bytes(); size > frameBytesMax {
			break
		}
	}
	group := l.queue[:n]
	l.mu.Unlock()

	var err error
	if w.alone != nil {
		err = w.alone()
	} else if err = l.writeFrame(group); err != nil {
		l.breaker.trip(err)
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	for _, other := range group[1:] {
		other.done, other.err = true, err
		close(other.wake)
	}
	if l.queue = slices.Delete(l.queue, 0, n); len(l.queue) > 0 {
		close(l.queue[0].wake)
	}
	return err
}

func (l *segments) writeFrame(group []*writer) error {
	previous := l.end
	if l.file == nil || int64(l.end) >= l.size || group[0].fresh {
		if err := l.rotate(); err != nil {
			return err
		}
	}
	sequence := l.applied
	for _, w := range group {
		if w.batch != nil {
			sequence++
			w.sequence = sequence
		}
		l.ops = append(l.ops, &w.operation)
	}
	data, directory := l.encoder.encode(l.salt+l.number, previous, l.ops)
	clear(l.ops)
	if l.ops = l.ops[:0]; cap(data) > bufferBytesKept {
		l.encoder = frameEncoder{}
	}
	_, err := l.file.Write(data)
	if err == nil {
		err = syncSegment(l.file)
	}
	if err = errors.Join(err, l.breaker.err()); err != nil { // the breaker hides failures
		return err
	}
	return l.applyFrame(directory, len(data))
}

// rotate begins the next segment, in a spare file if there is one. Overwriting a file is faster than
// extending it, because a sync then writes nothing but data.
func (l *segments) rotate() (err error) {
	if l.file != nil {
		err, l.file = l.file.Close(), nil
	}
	l.mu.Lock()
	// After a start, the newest segment is used if it has no frame.
	next, spare := l.files[len(l.files)-1], segmentFile{}
	if next.number == l.number {
		if n := len(l.spares); n > 0 {
			spare, l.spares = l.spares[n-1], l.spares[:n-1]
		}
		next = segmentFile{number: l.number + 1, bytes: spare.bytes}
	}
	l.mu.Unlock()
	if err == nil && spare.number != 0 {
		l.file, err = l.fs.ReuseForWrite(l.path(spare.number), l.path(next.number), vfs.WriteCategoryUnspecified)
	} else if err == nil {
		l.file, err = l.fs.OpenReadWrite(l.path(next.number), vfs.WriteCategoryUnspecified)
	}
	if err == nil {
		err = pebbleutil.SyncDir(l.fs, l.dir)
	}
	if err = errors.Join(err, l.breaker.err()); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.files[len(l.files)-1].number < next.number {
		l.files = append(l.files, next)
	}
	l.number, l.end = next.number, 0
	return nil
}

// applyFrame applies the frame that follows l.end, when it is written and when it is replayed.
func (l *segments) applyFrame(directory []byte, bytes int) error {
	at := place{segment: l.number, offset: l.end + frameHeaderBytes}
	l.end += uint32(bytes)
	l.mu.Lock()
	file := &l.files[l.number-l.files[0].number]
	file.used, file.bytes = l.end, max(file.bytes, int64(l.end))
	l.mu.Unlock()
	return eachOperation(directory, func(o *operation) error {
		if o.batch != nil {
			return l.applyBatch(o)
		}
		l.mu.Lock()
		defer l.mu.Unlock()
		x := l.indexes[o.replica]
		if x == nil {
			x = &index{}
			l.indexes[o.replica] = x
		}
		x.apply(o, at)
		for _, size := range o.sizes {
			at.offset += size
		}
		return nil
	})
}

// applyBatch applies a batch unless Pebble has it. So a vote never goes back to an older one, not even
// if the segment was cut short.
func (l *segments) applyBatch(o *operation) error {
	if o.sequence <= l.applied {
		return nil
	}
	if o.sequence > l.applied+1 {
		return kv.Errorf(kv.CodeCorrupt, kv.OutcomeNone, "raft log: the changes of votes and records after number %d are missing", l.applied)
	}
	b := l.db.NewBatch()
	err := b.SetRepr(o.batch)
	if err == nil {
		err = setNumbers(b, tagApplied, o.sequence)
	}
	if err == nil {
		err = l.db.Apply(b, pebble.NoSync)
	}
	if err != nil {
		return err // Pebble may still hold the batch, so it is not closed
	}
	l.applied = o.sequence
	return b.Close()
}

// setNumbers adds a key of one tag to a batch.
func setNumbers(b *pebble.Batch, tag byte, numbers ...uint64) error {
	return b.Set([]byte{tag}, sealValue([]byte{tag}, encodeNumbers(numbers...)), nil)
}

func encodeNumbers(numbers ...uint64) (payload []byte) {
	for _, n := range numbers {
		payload = binary.BigEndian.AppendUint64(payload, n)
	}
	return payload
}

// find returns the place of an entry, false if Pebble has it or it does not exist.
func (l *segments) find(id replica, entry uint64) (place, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.indexes[id].find(entry)
}

// read returns the bytes at a place. The error is kv.CodeCorrupt if the disk does not have them.
func (l *segments) read(p place) ([]byte, error) {
	data := make([]byte, p.size)
	f, err := l.fs.Open(l.path(p.segment))
	if err == nil {
		var n int
		if n, err = f.ReadAt(data, int64(p.offset)); n == len(data) {
			err = nil
		}
		err = errors.Join(err, f.Close())
	}
	return data, asDamage(err)
}

// asDamage marks the error of a read as kv.CodeCorrupt if a file is missing, too short or unreadable.
func asDamage(err error) error {
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || pebbleutil.Unreadable(err) {
		return kv.Errorf(kv.CodeCorrupt, kv.OutcomeNone, "%w", err)
	}
	return err
}

// distrust makes the next checkpoint retire a segment. The damage may reach into a frame's header,
// and the store could not be opened again.
func (l *segments) distrust(segment uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.damaged = max(l.damaged, segment)
}

// forget drops the index of a destroyed replica.
func (l *segments) forget(id replica) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.indexes, id)
}

// runOf returns a replica's run, given the one that Pebble holds.
func (l *segments) runOf(id replica, tabled run) run {
	l.mu.Lock()
	defer l.mu.Unlock()
	x := l.indexes[id]
	if x == nil {
		return tabled
	}
	x.run = x.within(tabled)
	return x.run
}

// entryBytes returns the size of a replica's entries in the segments.
func (l *segments) entryBytes(id replica) (sum int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if x := l.indexes[id]; x != nil {
		for _, p := range x.places {
			sum += int64(p.size)
		}
	}
	return sum
}

// diskBytes returns the size of all files.
func (l *segments) diskBytes() (sum int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, f := range slices.Concat(l.files, l.spares) {
		sum += f.bytes
	}
	return sum
}

// close is called after the last write.
func (l *segments) close() error {
	if l.file == nil {
		return nil
	}
	return l.file.Close()
}
