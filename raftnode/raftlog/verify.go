package raftlog

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/cockroachdb/pebble/v2/sstable"

	"github.com/quorate-db/quorate/internal/disk/pebbleutil"
	"github.com/quorate-db/quorate/kv"
)

// Verify reads from the disk what the next OpenShared would read, and returns the damage that it finds.
// It replaces damaged segments and tables. An entry that it cannot save stays damaged, and reading it
// reports that. Verify calls pace with the size of each read, and stops at its first error.
func (s *Shared) Verify(ctx context.Context, pace func(bytes int) error) (damage []error, err error) {
	if err := s.enter(); err != nil {
		return nil, err
	}
	defer s.exit()
	l := s.segments.Load()
	if l == nil { // Pebble's write-ahead log has the only copy of recent writes
		if err := s.flush(ctx); err != nil {
			return nil, err
		}
	}
	if damage, err = s.verifyTables(pace); err != nil {
		return damage, err
	}
	if l != nil {
		found, err := l.verify(pace)
		if damage = append(damage, found...); err != nil {
			return damage, err
		}
		if len(damage) > 0 {
			if _, err := s.renew(ctx, l); err != nil {
				return damage, err
			}
		}
	}
	if err := pebbleutil.CheckMetadata(s.fs, s.dir); err != nil {
		damage = append(damage, err)
	}
	return damage, nil
}

// flush writes Pebble's memtables to tables. Pebble's own call would wait for ever on a full disk.
func (s *Shared) flush(ctx context.Context) error {
	if s.brake.WorkFails() {
		return errors.New("raft log: its tables cannot be written")
	}
	done, err := s.db.AsyncFlush()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, flushWait)
	defer cancel()
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("raft log: flush: %w", ctx.Err())
	}
}

func (s *Shared) verifyTables(pace func(bytes int) error) (damage []error, err error) {
	tables, err := pebbleutil.Tables(s.db, s.fs, s.dir)
	if err != nil {
		return nil, err
	}
	for _, path := range slices.Sorted(maps.Keys(tables)) {
		var stopped error
		err := pebbleutil.ReadTable(s.tables.opts, path, func(n int) error { stopped = pace(n); return stopped }, (*sstable.Reader).ValidateBlockChecksums)
		if stopped != nil {
			return damage, stopped
		}
		if err == nil {
			continue
		}
		if kv.CodeOf(asDamage(err)) != kv.CodeCorrupt {
			return damage, err
		}
		if now, _ := pebbleutil.Tables(s.db, s.fs, s.dir); now[path] != nil { // else a compaction has removed it
			s.tables.damaged.Store(true)
			damage = append(damage, fmt.Errorf("%s: %w", path, err))
		}
	}
	return damage, nil
}

// verify checks all frames that are synced.
func (l *segments) verify(pace func(bytes int) error) (damage []error, err error) {
	l.mu.Lock()
	files := slices.Clone(l.files)
	l.mu.Unlock()
	for _, f := range files {
		if err := pace(int(f.used)); err != nil {
			return damage, err
		}
		switch err := l.verifyFrames(f); {
		case err == nil || l.retired(f.number):
		case kv.CodeOf(err) == kv.CodeCorrupt:
			l.distrust(f.number)
			damage = append(damage, err)
		default:
			return damage, err
		}
	}
	return damage, nil
}

func (l *segments) verifyFrames(file segmentFile) error {
	data, err := l.read(place{segment: file.number, size: file.used})
	if err != nil {
		return fmt.Errorf("%s: %w", l.path(file.number), err)
	}
	for at := 0; at < len(data); {
		f, ok := readFrame(data[at:], l.salt+file.number)
		if !ok || at > 0 && int(f.previous) != at || !f.whole() {
			return l.corrupt(file.number, "the frame at byte %d does not match its checksums", at)
		}
		at += f.bytes()
	}
	return nil
}

func (l *segments) retired(number uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return number < l.files[0].number
}
