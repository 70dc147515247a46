package engine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"math"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"

	"github.com/quorate-db/quorate/internal/cpu"
	"github.com/quorate-db/quorate/internal/disk/pebbleutil"
	"github.com/quorate-db/quorate/internal/reread"
	"github.com/quorate-db/quorate/internal/staging"
)

// formatVersion is pinned so that a newer library does not silently write what
// an older release of ours cannot read.
const formatVersion = pebble.FormatTableFormatV6

const (
	cacheBytesDefault    = 32 << 20
	memtableBytesDefault = 8 << 20
	memtablesMax         = 4
	// l0Max is the number of level-0 layers at which writes wait for compactions. Splits and
	// restores flush small tables, so while a cluster grows the layers are many and small. With
	// the library's default of 12, writes waited for seconds.
	l0Max = 64
	// l0Compacted is the number of level-0 layers that are merged into the next level. With the
	// library's default of 4, small memtables cost a fifth of the rate of writes.
	l0Compacted     = 8
	openFilesMax    = 512
	bloomBitsPerKey = 10
)

// Options of a Pebble engine. Zero fields take defaults.
type Options struct {
	FS            FS
	Dir           string // of the database itself
	StagingDir    string // for tables that are being built; cleaned at open
	CacheBytes    int64  // of blocks of tables; 32 MiB
	MemtableBytes uint64 // one memtable; up to four may exist, 8 MiB
	// Split returns the length of a key's prefix, on which filters work; the rest is the
	// suffix, here of 8 bytes. See newComparer for its requirements. nil = no suffixes.
	Split  func(key []byte) int
	Logger *slog.Logger
	// OnFatal is called when the engine cannot go on, such as after a failed sync of
	// its manifest. It should end the process; if it returns, the engine panics.
	OnFatal func(error)
	// Pacer limits the CPU time of compactions; optional.
	Pacer *cpu.Pacer
}

// pebbleEngine implements Engine.
type pebbleEngine struct {
	db         *pebble.DB
	opts       *pebble.Options // as given to pebble.Open; read-only
	dir        string
	staging    staging.Dir
	ingestions atomic.Uint64 // numbers those of this process
	failures   atomic.Int64
	recent     recentWrites
	log        *slog.Logger
	brake      *pebbleutil.Brake
	backlog    backlog
	suspects   suspects
	boundaries boundaries

	// One flush is requested at a time, and the callers that wait meanwhile share the next.
	flushTurn    chan struct{} // holds a value during a flush
	flushesBegun atomic.Uint64
	flushedLast  uint64 // guarded by flushTurn; the number of the last flush that succeeded
}

// errFlushFailed is why a Flush gave up; what was to be flushed still is.
var errFlushFailed = errors.New("engine: a flush failed and will be tried again")

// OpenPebble opens the engine in o.Dir, creating it if it is not there, and
// removes tables that an earlier process staged and did not ingest, unless a checkpoint lists them.
func OpenPebble(o Options) (Engine, error) {
	if o.FS == nil || o.Dir == "" || o.StagingDir == "" || o.Logger == nil {
		return nil, errors.New("engine: FS, Dir, StagingDir and Logger must be set")
	}
	o.FS = reread.Wrap(o.FS)
	dir := staging.Dir{FS: o.FS, Path: o.StagingDir}
	if err := errors.Join(MkdirSynced(o.FS, dir.Path), dir.Clean()); err != nil {
		return nil, fmt.Errorf("engine: staging directory: %w", err)
	}
	e := &pebbleEngine{dir: o.Dir, staging: dir, log: o.Logger.With("part", "engine")}
	e.brake = pebbleutil.NewBrake(e.log, "")
	e.flushTurn = make(chan struct{}, 1)
	cache := pebble.NewCache(cmp.Or(o.CacheBytes, cacheBytesDefault))
	defer cache.Unref() // the database holds its own reference
	e.opts = e.pebbleOptions(o, cache)
	db, err := pebble.Open(o.Dir, e.opts)
	if err != nil {
		return nil, fmt.Errorf("engine: open %s: %w", o.Dir, asCorruptAtOpen(err))
	}
	e.db = db
	e.backlog.layers.Add(e.layers())
	return e, nil
}

// pebbleOptions translates our options.
func (e *pebbleEngine) pebbleOptions(o Options, cache *pebble.Cache) *pebble.Options {
	log := &logBridge{log: e.log, onFatal: o.OnFatal}
	opts := &pebble.Options{
		FS:                          bufferedFS{pebbleutil.OrderMarkers(watchedFS{o.FS, &e.suspects})},
		Cache:                       cache,
		DisableWAL:                  true, // the Raft log is the write-ahead log
		FormatMajorVersion:          formatVersion,
		MemTableSize:                cmp.Or(o.MemtableBytes, memtableBytesDefault),
		MemTableStopWritesThreshold: memtablesMax,
		L0CompactionThreshold:       l0Compacted,
		L0StopWritesThreshold:       math.MaxInt32, // see backlog
		MaxOpenFiles:                openFilesMax,
		CompactionConcurrencyRange:  func() (int, int) { return 1, 2 },
		Logger:                      log,
	}
	opts.FS = yieldingFS{opts.FS, o.Pacer, e}
	if o.Split != nil {
		opts.Comparer = newComparer(o.Split)
	} else {
		opts.Comparer = newComparer(func(k []byte) int { return len(k) })
	}
	// An ingestion over a memtable then flushes it first, instead of becoming a
	// flushable that lives only in memory (protocols.md rule 3: data is a prefix of the log).
	opts.Experimental.DisableIngestAsFlushable = func() bool { return true }
	// Pebble would collect the older versions of each table in memory, in buffers of 256 KiB for each block.
	opts.Experimental.SpanPolicyFunc = func(start []byte) (pebble.SpanPolicy, []byte, error) {
		return pebble.SpanPolicy{DisableValueSeparationBySuffix: true}, e.boundaries.next(start), nil
	}
	for i := range opts.Levels {
		opts.Levels[i].FilterPolicy = bloom.FilterPolicy(bloomBitsPerKey)
		opts.Levels[i].FilterType = pebble.TableFilter
	}
	opts.EventListener = e.listener(log.log)
	e.brake.Install(opts)
	opts.EnsureDefaults()
	if u, err := o.FS.GetDiskUsage(o.StagingDir); err == nil { // a file system in memory has no size
		fitDisk(opts, int64(u.TotalBytes))
	}
	return opts
}

func (e *pebbleEngine) listener(log *slog.Logger) *pebble.EventListener {
	return &pebble.EventListener{
		BackgroundError: func(err error) {
			e.failures.Add(1)
			e.suspects.failed(err)
		},
		FlushEnd: func(pebble.FlushInfo) {
			e.backlog.layers.Add(1)
		},
		TableIngested: func(pebble.TableIngestInfo) { e.backlog.layers.Add(1) },
		CompactionEnd: func(info pebble.CompactionInfo) {
			e.backlog.compactionEnded(info.Err)
		},
		// Pebble's own default ends the process; a read that meets corruption
		// returns an error, and Damaged finds out which keys it concerns.
		DataCorruption: func(info pebble.DataCorruptionInfo) {
			if e.suspects.add(info.Path) {
				log.Error("corruption found", "file", info.Path, "error", info.Details.Error()) // without its stack trace
			}
		},
		DiskSlow: func(info pebble.DiskSlowInfo) {
			log.Warn("disk is slow", "file", info.Path, "duration", info.Duration)
		},
		WriteStallBegin: func(info pebble.WriteStallBeginInfo) {
			log.Warn("writes stall", "reason", info.Reason)
		},
		WriteStallEnd: func() { log.Info("writes continue") },
	}
}

// asCorrupt wraps errors that mean damaged data with ErrCorrupt.
func asCorrupt(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, pebble.ErrNotFound):
		return ErrNotFound
	case pebbleutil.Unreadable(err):
		return fmt.Errorf("%w: %w", ErrCorrupt, err)
	default:
		return err
	}
}

// asCorruptAtOpen is asCorrupt for the errors of pebble.Open, which does not mark as damage that a file is
// missing, has the wrong size, or cannot be parsed.
func asCorruptAtOpen(err error) error {
	damaged := errors.Is(err, fs.ErrNotExist) || slices.ContainsFunc([]string{
		"object size mismatch", "unknown to the objstorage provider", "malformed manifest", "pebble/record", "invalid key=value syntax",
	}, func(text string) bool { return strings.Contains(err.Error(), text) })
	if damaged {
		return fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	return asCorrupt(err)
}

func (e *pebbleEngine) Get(key []byte) ([]byte, io.Closer, error) {
	v, c, err := e.db.Get(key)
	return v, c, asCorrupt(err)
}

func (e *pebbleEngine) NewIter(lower, upper []byte) (Iterator, error) {
	return newIter(e.db, lower, upper)
}

func (e *pebbleEngine) NewBatch(indexed bool) Batch {
	if indexed {
		return &pebbleBatch{e: e, b: e.db.NewIndexedBatch()}
	}
	return &pebbleBatch{e: e, b: e.db.NewBatch()}
}

func (e *pebbleEngine) NewSnapshot() Snapshot { return pebbleSnapshot{e.db.NewSnapshot()} }

func (e *pebbleEngine) Flush() error {
	before := e.flushesBegun.Load()
	e.flushTurn <- struct{}{}
	defer func() { <-e.flushTurn }()
	if e.flushedLast > before {
		return nil
	}
	number := e.flushesBegun.Add(1)
	err := e.flush()
	if err == nil {
		e.flushedLast = number
	}
	return err
}

func (e *pebbleEngine) flush() error {
	if e.brake.FlushFails() {
		// Pebble is repeating the flush. Asking for another would block once all memtables
		// are full.
		return errFlushFailed
	}
	failure := e.brake.NextFlushFailure()
	done, err := e.db.AsyncFlush()
	if err != nil {
		return asCorrupt(err)
	}
	select {
	case <-done:
		return nil
	case <-failure:
		return errFlushFailed
	}
}

func (e *pebbleEngine) RangeBytes(start, end []byte) (int64, error) {
	n, err := e.db.EstimateDiskUsage(start, end)
	return int64(n), asCorrupt(err)
}

func (e *pebbleEngine) Close() error { return asCorrupt(e.db.Close()) }

func (e *pebbleEngine) Metrics() Metrics {
	m := e.db.Metrics()
	var tables int64
	for i := range m.Levels {
		tables += m.Levels[i].TablesCount
	}
	return Metrics{
		DiskBytes:        int64(m.DiskSpaceUsage()),
		ObsoleteBytes:    int64(m.Table.Local.ObsoleteSize+m.Table.Local.ZombieSize) + m.Compact.InProgressBytes,
		MemtableBytes:    int64(m.MemTable.Size),
		Tables:           tables,
		CompactionDebt:   int64(m.Compact.EstimatedDebt),
		Flushes:          m.Flush.Count,
		Compactions:      m.Compact.Count,
		CacheHits:        m.BlockCache.Hits,
		CacheMisses:      m.BlockCache.Misses,
		ReadAmp:          m.ReadAmp(),
		BackgroundErrors: e.failures.Load(),
	}
}

type pebbleSnapshot struct{ s *pebble.Snapshot }

func (s pebbleSnapshot) Get(key []byte) ([]byte, io.Closer, error) {
	v, c, err := s.s.Get(key)
	return v, c, asCorrupt(err)
}

func (s pebbleSnapshot) NewIter(lower, upper []byte) (Iterator, error) {
	return newIter(s.s, lower, upper)
}

func (s pebbleSnapshot) Close() error { return asCorrupt(s.s.Close()) }

// pebbleBatch implements Batch. Pebble's setters only fail on a closed or
// read-only database; the first failure is kept for Commit.
type pebbleBatch struct {
	e   *pebbleEngine
	b   *pebble.Batch
	err error
}

func (b *pebbleBatch) keep(err error) {
	if err != nil && b.err == nil {
		b.err = asCorrupt(err)
	}
}

func (b *pebbleBatch) Get(key []byte) ([]byte, io.Closer, error) {
	v, c, err := b.b.Get(key)
	return v, c, asCorrupt(err)
}

func (b *pebbleBatch) NewIter(lower, upper []byte) (Iterator, error) {
	return newIter(b.b, lower, upper)
}

func (b *pebbleBatch) Set(key, value []byte)         { b.keep(b.b.Set(key, value, nil)) }
func (b *pebbleBatch) Delete(key []byte)             { b.keep(b.b.Delete(key, nil)) }
func (b *pebbleBatch) DeleteRange(start, end []byte) { b.keep(b.b.DeleteRange(start, end, nil)) }
func (b *pebbleBatch) Bytes() int                    { return b.b.Len() }

func (b *pebbleBatch) Commit() error {
	if b.err != nil {
		return b.err
	}
	b.e.awaitCompactions()
	records, bytes := int(b.b.Count()), b.b.Len()
	if err := b.b.Commit(pebble.NoSync); err != nil {
		return asCorrupt(err)
	}
	b.e.wrote(records, bytes)
	return nil
}

func (b *pebbleBatch) Close() error { return asCorrupt(b.b.Close()) }

// iterOpener is what *pebble.DB, *pebble.Snapshot and *pebble.Batch share.
type iterOpener interface {
	NewIterWithContext(ctx context.Context, o *pebble.IterOptions) (*pebble.Iterator, error)
}

// pebbleIter implements Iterator; most methods are Pebble's own.
type pebbleIter struct{ *pebble.Iterator }

func newIter(from iterOpener, lower, upper []byte) (Iterator, error) {
	// Without the filters of the last level, each put of a new key would read a block, and cache it.
	it, err := from.NewIterWithContext(context.Background(), &pebble.IterOptions{LowerBound: lower, UpperBound: upper, UseL6Filters: true})
	if err != nil {
		return nil, asCorrupt(err)
	}
	return pebbleIter{it}, nil
}

func (it pebbleIter) Value() ([]byte, error) {
	v, err := it.Iterator.ValueAndErr()
	return v, asCorrupt(err)
}

func (it pebbleIter) Clone() (Iterator, error) {
	c, err := it.Iterator.Clone(pebble.CloneOptions{})
	if err != nil {
		return nil, asCorrupt(err)
	}
	return pebbleIter{c}, nil
}

func (it pebbleIter) Error() error { return asCorrupt(it.Iterator.Error()) }
func (it pebbleIter) Close() error { return asCorrupt(it.Iterator.Close()) }

// logBridge sends Pebble's messages to slog.
type logBridge struct {
	log     *slog.Logger
	onFatal func(error)
}

func (l *logBridge) Infof(format string, args ...any)  { l.log.Debug(fmt.Sprintf(format, args...)) }
func (l *logBridge) Errorf(format string, args ...any) { l.log.Error(fmt.Sprintf(format, args...)) }

// Fatalf must not return: Pebble no longer knows what is on disk.
func (l *logBridge) Fatalf(format string, args ...any) {
	err := fmt.Errorf("engine: "+format, args...)
	l.log.Error("fatal", "error", err)
	if l.onFatal != nil {
		l.onFatal(err)
	}
	panic(err)
}
