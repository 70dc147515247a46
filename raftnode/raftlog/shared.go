package raftlog

import (
	"errors"
	"maps"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quorate-db/quorate/internal/disk/pebbleutil"
	"github.com/quorate-db/quorate/internal/reread"
	"github.com/quorate-db/quorate/kv"
)

// The formats of the shared store. An older binary refuses a newer one.
const (
	layoutTables   = 1 // everything is in Pebble
	layoutSegments = 2 // see segments
	layoutNewest   = layoutSegments
)

// Shared holds the logs, stable values and records of the data shards of one
// node. Its methods and those of its stores may be called from any goroutine.
type Shared struct {
	opts    Options
	fs      vfs.FS
	dir     string
	db      *pebble.DB
	breaker *breaker
	brake   *pebbleutil.Brake
	cache   *entryCache

	segments atomic.Pointer[segments] // nil with layoutTables

	records recordSet
	tables  tableRepair

	renewing turn     // held by renew
	patience patience // guarded by renewing

	stores struct {
		sync.Mutex
		open   map[replica]*Store
		nextID uint64 // of a store in the cache
	}

	// life counts the calls that use db, so that Close can wait for them.
	life struct {
		sync.Mutex
		closing bool
		active  sync.WaitGroup
	}
	watcher sync.WaitGroup
}

// OpenShared opens the store in a directory, and creates it if it does not exist.
func OpenShared(fs vfs.FS, dir string, opts Options) (*Shared, error) {
	opts, fs = opts.withDefaults(), reread.Wrap(fs)
	s := &Shared{opts: opts, fs: fs, dir: dir, breaker: newBreaker(opts.OnSync), cache: newEntryCache(opts.EntryCacheBytes)}
	s.stores.open = map[replica]*Store{}
	var tails walTails
	files, err := listSegments(fs, dir)
	if err == nil && !hasContent(files) { // otherwise nothing relies on Pebble's write-ahead log alone
		tails, err = checkWALs(fs, dir)
	}
	if err != nil {
		return nil, s.fail("open", err)
	}
	db, err := s.openPebble(fs, dir)
	if err != nil {
		return nil, s.fail("open", err)
	}
	s.db = db
	if err := errors.Join(tails.compare(s), s.load(files)); err != nil {
		s.breaker.close()
		return nil, errors.Join(err, db.Close())
	}
	s.removeSalvaged()
	s.watcher.Go(s.watch)
	return s, nil
}

func (s *Shared) openPebble(fs vfs.FS, dir string) (*pebble.DB, error) {
	s.brake = pebbleutil.NewBrake(s.opts.Logger, "raft log: ")
	s.tables.opts = s.opts.pebbleOptions(fs, s.breaker, s.brake, func() { s.tables.damaged.Store(true) })
	db, err := pebble.Open(dir, s.tables.opts)
	if cause := s.breaker.err(); cause != nil {
		s.breaker.close()
		if err == nil {
			err = db.Close()
		}
		return nil, errors.Join(cause, err)
	}
	return db, err
}

// load replays the segments, and reads the records.
func (s *Shared) load(files []segmentFile) error {
	layout, err := s.layout()
	switch {
	case err != nil:
		return err
	case layout == layoutSegments:
		l, err := s.openSegments(files)
		if err != nil {
			return s.fail("open", err)
		}
		s.segments.Store(l)
	case hasContent(files):
		return kv.Errorf(kv.CodeCorrupt, kv.OutcomeNone, "raft log: %s has segments, but its tables do not know them", s.dir)
	case layout == 0:
		b, key := s.db.NewBatch(), []byte{tagFormat}
		defer b.Close()
		if err := b.Set(key, sealValue(key, []byte{layoutTables}), nil); err != nil {
			return s.fail("set format", err)
		}
		if err := s.commit(b); err != nil {
			return err
		}
	}
	if err := s.records.load(s); err != nil {
		return err
	}
	if l := s.segments.Load(); l != nil {
		maps.DeleteFunc(l.indexes, func(id replica, _ *index) bool {
			destroyed, ok := s.records.destroyedLocked(id.shard)
			return ok && id.incarnation <= destroyed
		})
	}
	return nil
}

// layout returns the format of the store, 0 if it is new.
func (s *Shared) layout() (byte, error) {
	key := []byte{tagFormat}
	stored, err := s.get(key)
	if err != nil || stored == nil {
		return 0, err
	}
	payload, err := openValue(key, stored)
	switch {
	case err != nil:
		return 0, err
	case len(payload) != 1:
		return 0, corrupt(key, errors.New("a format has one byte"))
	case payload[0] == 0 || payload[0] > layoutNewest:
		return 0, unknownFormat("its layout", payload[0], layoutNewest)
	}
	return payload[0], nil
}

// watch waits for a fatal error to report, until the store is closed.
func (s *Shared) watch() {
	select {
	case <-s.breaker.tripped:
	case <-s.breaker.closed:
	}
	if err := s.breaker.err(); err != nil {
		s.opts.Logger.Error("raft log: a write failed; refusing all further writes", "error", err)
		if s.opts.OnFatal != nil {
			s.opts.OnFatal(s.fail("store", err))
		}
	}
}

// Store returns the store of one replica, always the same one for the same replica. The error
// is kv.CodeConflict if the replica was tombstoned (L6).
func (s *Shared) Store(shard kv.ShardID, incarnation uint64) (*Store, error) {
	id := replica{shard, incarnation}
	s.records.writing.Lock() // no tombstone can be written meanwhile
	defer s.records.writing.Unlock()
	if t, ok := s.records.destroyedLocked(shard); ok && incarnation <= t {
		return nil, kv.Errorf(kv.CodeConflict, kv.OutcomeNotApplied,
			"raft log: replica %s was destroyed; incarnations up to %d are used", id, t)
	}
	if err := s.enter(); err != nil {
		return nil, err
	}
	defer s.exit()
	s.stores.Lock()
	defer s.stores.Unlock()
	if st := s.stores.open[id]; st != nil {
		return st, nil
	}
	s.stores.nextID++
	st := &Store{shared: s, replica: id, cacheID: s.stores.nextID}
	found, err := s.findRun(id)
	if err != nil {
		return nil, err
	}
	if l := s.segments.Load(); l != nil {
		found = l.runOf(id, found)
	}
	st.ledger.run = found
	s.stores.open[id] = st
	return st, nil
}

// Close stops the store and waits for running calls, for Pebble's background work and for
// OnFatal. It returns the fatal error, if there was one.
func (s *Shared) Close() error {
	s.life.Lock()
	if s.life.closing {
		s.life.Unlock()
		return nil
	}
	s.life.closing = true
	s.life.Unlock()

	s.life.active.Wait()
	s.breaker.close()
	err := s.db.Close()
	if l := s.segments.Load(); l != nil {
		err = errors.Join(err, l.close())
	}
	s.watcher.Wait()
	if cause := s.breaker.err(); cause != nil {
		err = cause
	}
	if err != nil {
		return s.fail("close", err)
	}
	return nil
}

// enter registers a call that uses db; exit ends it.
func (s *Shared) enter() error {
	s.life.Lock()
	defer s.life.Unlock()
	if s.life.closing {
		return kv.Errorf(kv.CodeUnavailable, kv.OutcomeNotApplied, "raft log: closed")
	}
	s.life.active.Add(1)
	return nil
}

func (s *Shared) exit() { s.life.active.Done() }

// commit writes a batch and returns when it is on disk. Concurrent commits share one sync.
func (s *Shared) commit(b *pebble.Batch) error {
	if l := s.segments.Load(); l != nil {
		return s.write(l, operation{batch: b.Repr()})
	}
	if err := s.begin(); err != nil {
		return err
	}
	return s.finish(s.db.Apply(b, commitOptions))
}

// write is commit for an operation.
func (s *Shared) write(l *segments, o operation) error {
	if err := s.begin(); err != nil {
		return err
	}
	return s.finish(l.write(&writer{operation: o}))
}

// begin returns an error if no write may begin.
func (s *Shared) begin() error {
	if s.opts.BeforeCommit != nil {
		s.opts.BeforeCommit()
	}
	if cause := s.breaker.err(); cause != nil {
		return kv.Errorf(codeOf(cause), kv.OutcomeNotApplied, "raft log: an earlier write failed: %w", cause)
	}
	return nil
}

// finish returns the outcome of a write, whose own error does not show failures that the breaker hides.
func (s *Shared) finish(err error) error {
	if cause := s.breaker.err(); cause != nil {
		err = cause
	}
	if err != nil {
		s.breaker.trip(err)
		return s.fail("commit", err)
	}
	return nil
}

// get returns the value of a key, nil if it does not exist.
func (s *Shared) get(key []byte) ([]byte, error) {
	value, closer, err := s.db.Get(key)
	if errors.Is(err, pebble.ErrNotFound) {
		s.tables.swapping.Lock()
		value, closer, err = s.db.Get(key)
		s.tables.swapping.Unlock()
	}
	if errors.Is(err, pebble.ErrNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, s.failRead(key, err)
	}
	out := append(make([]byte, 0, len(value)), value...)
	if err := closer.Close(); err != nil {
		return nil, s.failRead(key, err)
	}
	return out, nil
}

// findRun finds the run of entries that a replica has in Pebble.
func (s *Shared) findRun(id replica) (found run, err error) {
	from, to := id.span(tagLog)
	it, err := s.db.NewIter(&pebble.IterOptions{LowerBound: from, UpperBound: to})
	if err != nil {
		return run{}, s.failRead(from, err)
	}
	// The error of one positioning is forgotten at the next.
	if it.First() {
		found.first, err = indexOf(it.Key())
	}
	err = errors.Join(err, it.Error())
	if err == nil && it.Last() {
		found.last, err = indexOf(it.Key())
	}
	if err := errors.Join(err, it.Error(), it.Close()); err != nil {
		return run{}, s.failRead(from, err)
	}
	return found, nil
}

// fail returns the typed error of a write or of the store as a whole.
func (s *Shared) fail(what string, cause error) error {
	return kv.Errorf(codeOf(cause), kv.OutcomeUnknown, "raft log: %s: %w", what, cause)
}

// failRead returns the typed error of a read.
func (s *Shared) failRead(key []byte, cause error) error {
	return kv.Errorf(codeOf(cause), kv.OutcomeNone, "raft log: read %s: %w", describeKey(key), cause)
}

func codeOf(cause error) kv.Code {
	var typed *kv.Error
	switch {
	case errors.As(cause, &typed):
		return typed.Code
	case pebble.IsCorruptionError(cause):
		return kv.CodeCorrupt
	case errors.Is(cause, syscall.ENOSPC), errors.Is(cause, syscall.EDQUOT):
		return kv.CodeStorageFull
	default:
		return kv.CodeInternal
	}
}

// Stats describes the resources that a Shared uses.
type Stats struct {
	DiskBytes       int64 // segments, tables and write-ahead logs
	MemTableBytes   int64
	EntryCacheBytes int64
	ReadAmp         int // tables that one read may have to look into
}

// Stats returns figures for metrics. They are zero after Close.
func (s *Shared) Stats() Stats {
	if s.enter() != nil {
		return Stats{}
	}
	defer s.exit()
	m := s.db.Metrics()
	disk := int64(m.DiskSpaceUsage())
	if l := s.segments.Load(); l != nil {
		disk += l.diskBytes()
	}
	return Stats{
		DiskBytes:       disk,
		MemTableBytes:   int64(m.MemTable.Size),
		EntryCacheBytes: s.cache.size(),
		ReadAmp:         m.ReadAmp(),
	}
}
