package raftlog

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quorate-db/quorate/internal/disk/pebbleutil"
	"github.com/quorate-db/quorate/internal/reread"
	"github.com/quorate-db/quorate/kv"
)

// UseSegments makes the store write each entry once, to a segment file, from now on and after every
// restart. Releases below kv.Level3 then refuse the store. Repeating the call has no effect.
func (s *Shared) UseSegments() error {
	if s.segments.Load() != nil {
		return nil
	}
	s.records.writing.Lock()
	defer s.records.writing.Unlock()
	if s.segments.Load() != nil {
		return nil
	}
	if err := s.enter(); err != nil {
		return err
	}
	defer s.exit()
	var salt [8]byte
	_, _ = rand.Read(salt[:]) // never fails
	l := s.newSegments(binary.LittleEndian.Uint64(salt[:]))
	l.files = []segmentFile{{number: 1}}

	// The segment that Pebble names always exists, so that its loss is noticed.
	f, err := l.fs.Create(l.path(1), vfs.WriteCategoryUnspecified)
	if err == nil {
		err = errors.Join(f.Close(), pebbleutil.SyncDir(l.fs, l.dir))
	}
	b, key := s.db.NewBatch(), []byte{tagFormat}
	err = errors.Join(err, b.Set(key, sealValue(key, []byte{layoutSegments}), nil), setNumbers(b, tagSegments, 1, l.salt), setNumbers(b, tagApplied, 0))
	if err != nil {
		return s.fail("begin segments", err)
	}
	if err := s.commitCheckpoint(b); err != nil {
		return err
	}
	s.segments.Store(l)
	return nil
}

func (s *Shared) newSegments(salt uint64) *segments {
	return &segments{
		fs: breakerFS{FS: s.fs, breaker: s.breaker}, dir: s.dir, db: s.db, breaker: s.breaker, salt: salt, size: s.opts.SegmentBytes,
		indexes: map[replica]*index{},
	}
}

// listSegments returns the segments in a directory, in ascending order.
func listSegments(fs vfs.FS, dir string) (files []segmentFile, err error) {
	names, err := listDir(fs, dir)
	if err != nil {
		return nil, err
	}
	slices.Sort(names)
	for _, name := range names {
		var number uint64
		if _, err := fmt.Sscanf(name, segmentPattern, &number); err != nil || name != fmt.Sprintf(segmentPattern, number) {
			continue
		}
		info, err := fs.Stat(fs.PathJoin(dir, name))
		if err != nil {
			return nil, err
		}
		files = append(files, segmentFile{number: number, bytes: info.Size()})
	}
	return files, nil
}

// listDir lists a directory that may not exist yet.
func listDir(fs vfs.FS, dir string) ([]string, error) {
	names, err := fs.List(dir)
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	return names, err
}

// hasContent reports whether any of the segments was written to.
func hasContent(files []segmentFile) bool {
	return slices.ContainsFunc(files, func(f segmentFile) bool { return f.bytes > 0 })
}

// numbers reads what setNumbers wrote.
func (s *Shared) numbers(tag byte, into ...*uint64) error {
	key := []byte{tag}
	stored, err := s.get(key)
	if err != nil {
		return err
	}
	payload, err := openValue(key, stored)
	if err != nil {
		return err
	}
	if len(payload) != 8*len(into) {
		return corrupt(key, fmt.Errorf("%d bytes for %d numbers", len(payload), len(into)))
	}
	for i, n := range into {
		*n = binary.BigEndian.Uint64(payload[8*i:])
	}
	return nil
}

// openSegments replays the segments that follow the last checkpoint, and removes older ones.
func (s *Shared) openSegments(files []segmentFile) (*segments, error) {
	l := s.newSegments(0)
	var first uint64
	if err := errors.Join(s.numbers(tagSegments, &first, &l.salt), s.numbers(tagApplied, &l.applied)); err != nil {
		return nil, err
	}
	for _, f := range files {
		switch next := first + uint64(len(l.files)); {
		case f.number < first:
			l.spares = append(l.spares, f)
		case f.number > next:
			return nil, l.corrupt(next, "it is missing")
		default:
			l.files = append(l.files, f)
		}
	}
	if len(l.files) == 0 {
		return nil, l.corrupt(first, "it is missing")
	}
	for _, f := range l.files {
		if err := l.replay(f); err != nil {
			return nil, err
		}
	}
	l.removeSpares(0)
	return l, nil
}

func (l *segments) corrupt(number uint64, format string, args ...any) error {
	return kv.Errorf(kv.CodeCorrupt, kv.OutcomeNone, "raft log: %s is corrupt: %s", l.path(number), fmt.Sprintf(format, args...))
}

// replay applies the frames of a segment.
//
// A frame is written only after the one before it was synced. So only the last of all can be torn by
// a crash, and any later header proves damage. Damaged entries in a synced frame are reported when
// they are read. This cannot detect damage to the last frame, or a newest segment that was cut short.
func (l *segments) replay(file segmentFile) error {
	end, closed, err := l.closedAt(file.number)
	if err != nil {
		return err
	}
	if closed {
		file.bytes = min(file.bytes, int64(end))
	}
	data, readErr := l.readStart(file)
	if readErr != nil && (closed || !reread.MayPass(readErr)) {
		return readErr
	}
	stamp, at, last, newest := l.salt+file.number, 0, 0, l.files[len(l.files)-1].number
	if file.number < newest {
		l.number, l.end = file.number, 0
	}
	for !closed || at < end {
		f, ok := readFrame(data[at:], stamp)
		if !ok || at > 0 && int(f.previous) != at {
			break
		}
		if _, followed := readHeader(data[at+f.bytes():], stamp); !closed && !followed && !f.whole() {
			break
		}
		l.number, l.end = file.number, uint32(at)
		if err := l.applyFrame(f.directory, f.bytes()); err != nil {
			return err
		}
		last, at = at, at+f.bytes()
	}
	if closed {
		if at != end {
			return l.corrupt(file.number, "it can be read up to byte %d, but was synced up to %d", at, end)
		}
		return nil
	}
	if readErr != nil {
		// The bad block is in the unused tail, unless it may hide a frame.
		if _, begun := readHeader(data[at:], stamp); begun || len(data) < at+frameHeaderBytes {
			return readErr
		}
		l.damaged = file.number
	}
	switch later := findHeader(data[min(at+1, len(data)):], stamp); {
	case later >= 0:
		return l.corrupt(file.number, "it can be read up to byte %d, but the frame at byte %d proves that more was synced", at, at+1+later)
	case file.number+1 < newest:
		return l.corrupt(file.number+1, "its first frame cannot be read")
	case at == 0:
		return nil
	}
	return l.rewrite(data[last:at], last)
}

// readStart reads a segment. After an error it returns the longest start that can be read.
func (l *segments) readStart(file segmentFile) ([]byte, error) {
	data, err := l.read(place{segment: file.number, size: uint32(file.bytes)})
	if !reread.MayPass(err) {
		return data, err
	}
	data = data[:0]
	for step := file.bytes; step > 0; {
		more, err := l.read(place{segment: file.number, offset: uint32(len(data)), size: uint32(min(step, file.bytes-int64(len(data))))})
		if err != nil {
			step /= 2
		} else if data = append(data, more...); int64(len(data)) == file.bytes {
			return data, nil
		}
	}
	return data, err
}

// closedAt returns where a segment ends, as the next one records it.
func (l *segments) closedAt(number uint64) (end int, closed bool, err error) {
	i := int(number + 1 - l.files[0].number)
	if i == len(l.files) || l.files[i].bytes < frameHeaderBytes {
		return 0, false, nil
	}
	header, err := l.read(place{segment: number + 1, size: frameHeaderBytes})
	previous, closed := readHeader(header, l.salt+number+1)
	return int(previous), closed, err
}

// rewrite writes the last frame again and syncs it. It may be only in the operating system's cache,
// which no longer counts it as unsynced if its sync has failed.
func (l *segments) rewrite(frame []byte, offset int) error {
	f, err := l.fs.OpenReadWrite(l.path(l.number), vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	if _, err = f.WriteAt(frame, int64(offset)); err == nil {
		err = f.SyncData()
	}
	return errors.Join(err, f.Close(), l.breaker.err())
}

// commitCheckpoint writes a batch to Pebble's own write-ahead log, and starts to move it to a table.
// Damage is noticed there, whereas Pebble takes it for the end of a write-ahead log.
func (s *Shared) commitCheckpoint(b *pebble.Batch) error {
	if err := s.finish(s.db.Apply(b, pebble.Sync)); err != nil {
		return err // Pebble may still hold the batch, so it is not closed
	}
	if !s.brake.WorkFails() { // or the flush would only queue up
		_, _ = s.db.AsyncFlush() // only an early start: the memtable is flushed when it is full, too
	}
	return b.Close()
}
