package raftlog

import (
	"context"
	"fmt"
	"log/slog"
	"math"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quorate-db/quorate/internal/disk/pebbleutil"
)

// Options configures a Shared. The zero value is valid.
type Options struct {
	// MemTableBytes bounds one memtable; up to memTablesMax of them may wait for
	// the disk. They start small and grow with use. 0 = 8 MiB.
	MemTableBytes int64
	// EntryCacheBytes bounds the newest entries of all shards together that are
	// kept in memory for replication and apply. 0 = 8 MiB.
	EntryCacheBytes int64
	// BlockCacheBytes bounds the blocks of tables and the memtables together. 0 = 8 MiB.
	BlockCacheBytes int64
	// SegmentBytes is the size at which a segment file is closed; see Shared.UseSegments. Space is
	// freed by whole segments. 0 = 8 MiB.
	SegmentBytes int64
	// FlushDelay is how long deleted entries may go on taking space on disk
	// before a memtable is flushed for their sake. 0 = 10 s, negative = for ever.
	FlushDelay time.Duration

	Logger *slog.Logger // nil = none

	// OnFatal is called once when writing has become impossible: a write or sync of the
	// write-ahead log, or a sync of any file, has failed. The store then refuses everything and
	// leaves the disk as it is, so the hook should end the process or at least stop every
	// replica. It runs on a goroutine that Close waits for, so it must not wait for Close.
	OnFatal func(error)
	// BeforeCommit is called before each write, on the writing goroutine. A simulated disk
	// waits in it. It could not wait inside Pebble, which holds mutexes while it waits for a
	// sync when it changes write-ahead logs.
	BeforeCommit func()
	// OnSync receives the duration of each sync of the write-ahead log. It must not block.
	OnSync func(took time.Duration)
}

const (
	memTablesMax           = 4
	entryCacheBytesDefault = 8 << 20
	blockCacheBytesDefault = 8 << 20
	memTableBytesDefault   = 8 << 20
	segmentBytesDefault    = 8 << 20
	flushDelayDefault      = 10 * time.Second
)

func (o Options) withDefaults() Options {
	if o.MemTableBytes == 0 {
		o.MemTableBytes = memTableBytesDefault
	}
	if o.EntryCacheBytes == 0 {
		o.EntryCacheBytes = entryCacheBytesDefault
	}
	if o.BlockCacheBytes == 0 {
		o.BlockCacheBytes = blockCacheBytesDefault
	}
	if o.SegmentBytes == 0 {
		o.SegmentBytes = segmentBytesDefault
	}
	if o.FlushDelay == 0 {
		o.FlushDelay = flushDelayDefault
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	return o
}

// pebbleOptions tunes Pebble for logs: entries are written once, read back rarely (the entry cache
// has the tail), and deleted by range from the front. So tables stay in level 0, where each is a
// layer, until most of their entries are deleted and Reclaim copies the rest. damaged is called when
// Pebble has met a bad block.
func (o Options) pebbleOptions(fs vfs.FS, f *breaker, brake *pebbleutil.Brake, damaged func()) *pebble.Options {
	p := &pebble.Options{
		FS:     breakerFS{FS: pebbleutil.OrderMarkers(fs), breaker: f},
		Logger: &bridge{logger: o.Logger, breaker: f},
		// FormatWALSyncChunks distinguishes a bit flip in the synced part of the write-ahead
		// log from its end. Table format 6 adds checksums to the footers of tables.
		FormatMajorVersion:          pebble.FormatTableFormatV6,
		MemTableSize:                uint64(o.MemTableBytes),
		MemTableStopWritesThreshold: memTablesMax,
		CacheSize:                   o.BlockCacheBytes,
		L0CompactionThreshold:       96,            // Pebble compacts at half as many layers
		L0StopWritesThreshold:       math.MaxInt32, // compactions that fail at a bad block must not stop votes
		LBaseMaxBytes:               256 << 20,
		MaxOpenFiles:                256,
	}
	if o.FlushDelay > 0 {
		p.FlushDelayDeleteRange = o.FlushDelay
	}
	p.ApplyCompressionSettings(func() pebble.DBCompressionSettings { return pebble.DBCompressionNone })
	logger := o.Logger
	p.EventListener = &pebble.EventListener{
		BackgroundError: func(err error) {
			if pebbleutil.Unreadable(err) {
				damaged()
			}
		},
		// The default is Fatalf. Here only the read of the bad block fails, and shards with
		// good blocks continue.
		DataCorruption: func(info pebble.DataCorruptionInfo) {
			logger.Error("raft log: corruption", "info", info.String())
			damaged()
		},
		WriteStallBegin: func(info pebble.WriteStallBeginInfo) {
			logger.Warn("raft log: writes wait for the disk", "reason", info.Reason)
		},
		WriteStallEnd: func() { logger.Warn("raft log: writes continue") },
	}
	brake.Install(p)
	p.EnsureDefaults()
	return p
}

// bridge passes Pebble's log to slog and its fatal errors to the breaker.
type bridge struct {
	logger  *slog.Logger
	breaker *breaker
}

// Infof implements pebble.Logger.
func (b *bridge) Infof(format string, args ...any) {
	if b.logger.Enabled(context.Background(), slog.LevelDebug) {
		b.logger.Debug("raft log: pebble", "message", fmt.Sprintf(format, args...))
	}
}

// Errorf implements pebble.Logger.
func (b *bridge) Errorf(format string, args ...any) {
	b.logger.Warn("raft log: pebble", "message", fmt.Sprintf(format, args...))
}

// Fatalf implements pebble.Logger. Pebble expects it not to return; breaker explains why it is
// safe to return here.
func (b *bridge) Fatalf(format string, args ...any) {
	err := fmt.Errorf(format, args...)
	b.logger.Error("raft log: fatal", "error", err)
	b.breaker.trip(err)
}
