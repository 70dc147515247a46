package raftlog

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"

	"github.com/quorate-db/quorate/internal/reread"
	"github.com/quorate-db/quorate/kv"
)

const (
	// unreadablePatience is how long a file is kept for the sake of a value that the disk cannot read.
	// No later segment can be freed meanwhile.
	unreadablePatience = 2 * time.Minute
	// flushWait bounds the wait for a disk that is too full for a table.
	flushWait = 30 * time.Second
)

// stableNames are the stable values of hashicorp/raft. They are read one by one if a bad block keeps
// them from being listed.
var stableNames = []string{"CurrentTerm", "LastVoteCand", "LastVoteTerm"}

// salvagedNames are the tables that rewriteTables builds, in the order of their keys.
var salvagedNames = [...]string{"salvaged-1.sst", "salvaged-2.sst", "salvaged-3.sst"}

// lostValue stands for a value that is lost. It fails every checksum.
var lostValue = []byte{0}

// tableRepair is what a Shared needs to replace Pebble's tables.
type tableRepair struct {
	opts    *pebble.Options // as given to pebble.Open
	damaged atomic.Bool     // a read, a compaction or Verify has met a bad block
	// swapping is held while the tables are replaced. Pebble removes the old keys a moment before it
	// shows the new ones.
	swapping turn
}

// patience keeps a read error that may pass from being stored as damage. Its holder has
// Shared.renewing.
type patience struct {
	since time.Time // of the first attempt that has failed since the last success
}

// salvage returns what to store for a value that was read with an error, or has a wrong checksum.
func (p *patience) salvage(err error) ([]byte, error) {
	if reread.MayPass(err) {
		if p.since.IsZero() {
			p.since = time.Now()
		}
		if time.Since(p.since) < unreadablePatience {
			return nil, err
		}
	} else if kv.CodeOf(asDamage(err)) != kv.CodeCorrupt {
		return nil, err
	}
	return lostValue, nil
}

// renew replaces damaged tables, and retires segments. It returns the size of the entries that stay in
// segments.
func (s *Shared) renew(ctx context.Context, l *segments) (int64, error) {
	s.renewing.Lock()
	defer s.renewing.Unlock()
	var tablesErr error
	if s.tables.damaged.Swap(false) {
		s.opts.Logger.Error("raft log: a table is damaged; replacing all tables")
		if tablesErr = s.rewriteTables(ctx, l); tablesErr != nil {
			s.tables.damaged.Store(true)
		}
	}
	rest, err := s.retire(ctx, l)
	if err = errors.Join(tablesErr, err); err == nil {
		s.patience = patience{}
	}
	return rest, err
}

// salvageEntry returns what to store for an entry, given the result of reading it. The cache may still
// have one that is damaged on disk.
func (s *Shared) salvageEntry(id replica, index uint64, stored []byte, err error) ([]byte, error) {
	key := id.logKey(index)
	if err == nil {
		if _, err = unseal(key, stored); err == nil {
			return stored, nil
		}
		err = corrupt(key, err)
	}
	var log raft.Log
	if st := s.opened(id); st != nil && s.cache.get(st.cacheID, index, &log) {
		return encodeEntry(nil, key, &log), nil
	}
	return s.patience.salvage(err)
}

// opened returns the store of a replica, nil if it is not open.
func (s *Shared) opened(id replica) *Store {
	s.stores.Lock()
	defer s.stores.Unlock()
	return s.stores.open[id]
}

// rewriteTables replaces all of Pebble's tables by what is still needed of them. A compaction cannot do
// that: it reads deleted entries too, and fails at a bad block for ever.
func (s *Shared) rewriteTables(ctx context.Context, l *segments) error {
	s.records.writing.Lock() // no checkpoint or tombstone changes the entries in Pebble
	defer s.records.writing.Unlock()
	defer s.removeSalvaged()
	ids := s.replicas(l)
	err := s.writeTable(salvagedNames[1], func(w *sstable.Writer) error { return s.copyEntries(w, l, ids) })
	if err == nil {
		err = s.flush(ctx)
	}
	if err != nil {
		return fmt.Errorf("replace damaged tables: %w", err)
	}
	err = l.write(&writer{alone: func() error { return s.swapTables(ctx, l, ids) }})
	if err = errors.Join(err, s.breaker.err()); err != nil {
		return fmt.Errorf("replace damaged tables: %w", err)
	}
	return nil
}

// replicas returns the replicas that may have keys in Pebble, in the order of those. The caller holds
// records.writing.
func (s *Shared) replicas(l *segments) []replica {
	s.stores.Lock()
	ids := slices.Collect(maps.Keys(s.stores.open))
	s.stores.Unlock()
	l.mu.Lock()
	ids = slices.AppendSeq(ids, maps.Keys(l.indexes))
	l.mu.Unlock()
	for shard, r := range s.records.byShard {
		if !r.Tombstone {
			ids = append(ids, replica{shard, r.ID.Incarnation})
		}
	}
	slices.SortFunc(ids, func(a, b replica) int { return slices.Compare(a.prefix(tagLog, 0), b.prefix(tagLog, 0)) })
	return slices.Compact(ids)
}

// tabledRun returns the entries of a replica that only Pebble has.
func (s *Shared) tabledRun(l *segments, id replica) (run, error) {
	l.mu.Lock()
	if x := l.indexes[id]; x != nil {
		defer l.mu.Unlock()
		return run{first: x.run.first, last: x.base() - 1}, nil
	}
	l.mu.Unlock()
	if st := s.opened(id); st != nil {
		found, _ := st.ledger.view()
		return found, nil
	}
	return s.findRun(id)
}

func (s *Shared) copyEntries(w *sstable.Writer, l *segments, ids []replica) error {
	for _, id := range ids {
		tabled, err := s.tabledRun(l, id)
		for index := tabled.first; err == nil && tabled.holds(index); index++ {
			var stored []byte
			if stored, err = s.get(id.logKey(index)); stored == nil && err == nil {
				continue
			}
			if stored, err = s.salvageEntry(id, index, stored, err); err == nil {
				err = w.Set(id.logKey(index), stored)
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// swapTables adds the keys around the entries, and replaces the tables. No other write runs.
func (s *Shared) swapTables(ctx context.Context, l *segments, ids []replica) error {
	seal := func(w *sstable.Writer, key, payload []byte) error { return w.Set(key, sealValue(key, payload)) }
	err := s.writeTable(salvagedNames[0], func(w *sstable.Writer) error {
		return errors.Join(seal(w, []byte{tagApplied}, encodeNumbers(l.applied)), seal(w, []byte{tagFormat}, []byte{layoutSegments}))
	})
	if err != nil {
		return err
	}
	l.mu.Lock()
	first := l.files[0].number
	l.mu.Unlock()
	err = s.writeTable(salvagedNames[2], func(w *sstable.Writer) error {
		err := seal(w, []byte{tagSegments}, encodeNumbers(first, l.salt))
		for _, r := range s.Records() {
			err = errors.Join(err, seal(w, recordKey(r.ID.Shard), encodeRecord(r)))
		}
		return errors.Join(err, s.copyStable(w, ids))
	})
	if err != nil {
		return err
	}
	var paths []string
	for _, name := range salvagedNames {
		paths = append(paths, s.fs.PathJoin(s.dir, name))
	}
	s.tables.swapping.Lock()
	defer s.tables.swapping.Unlock()
	_, err = s.db.IngestAndExcise(ctx, paths, nil, nil, pebble.KeyRange{Start: []byte{tagApplied}, End: []byte{tagStable + 1}})
	return err
}

func (s *Shared) copyStable(w *sstable.Writer, ids []replica) error {
	for _, id := range ids {
		keys, err := s.stableKeys(id)
		if err != nil {
			keys = nil
			for _, name := range stableNames {
				keys = append(keys, id.stableKey([]byte(name)))
			}
		}
		for _, key := range keys {
			stored, err := s.get(key)
			if err != nil {
				stored, err = s.patience.salvage(err)
			}
			if err == nil && stored != nil {
				err = w.Set(key, stored)
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

func (s *Shared) stableKeys(id replica) (keys [][]byte, err error) {
	from, to := id.span(tagStable)
	it, err := s.db.NewIter(&pebble.IterOptions{LowerBound: from, UpperBound: to})
	if err != nil {
		return nil, err
	}
	for ok := it.First(); ok; ok = it.Next() {
		keys = append(keys, slices.Clone(it.Key()))
	}
	return keys, it.Close()
}

// writeTable builds a table for an ingestion, and syncs it.
func (s *Shared) writeTable(name string, fill func(*sstable.Writer) error) error {
	f, err := s.fs.Create(s.fs.PathJoin(s.dir, name), vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	w := sstable.NewWriter(objstorageprovider.NewFileWritable(f), s.tables.opts.MakeWriterOptions(0, s.db.TableFormat()))
	return errors.Join(fill(w), w.Close())
}

// removeSalvaged removes what an attempt of rewriteTables has left.
func (s *Shared) removeSalvaged() {
	names, _ := s.fs.List(s.dir) // the next start tries again
	for _, name := range names {
		if slices.Contains(salvagedNames[:], name) {
			_ = s.fs.Remove(s.fs.PathJoin(s.dir, name)) // likewise
		}
	}
}
