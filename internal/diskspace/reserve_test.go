package diskspace

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/store/engine"
)

// TestDiskReserve: writes of clients are refused first, entries from other nodes' leaders later. A
// small disk has a smaller reserve.
func TestDiskReserve(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := engine.NewMemFS()
		r := &Reserve{fs: fs}
		for _, tc := range []struct {
			free, size       uint64
			clients, entries bool
		}{
			{0, 0, true, true}, // unknown
			{1 << 30, 1 << 40, true, true},
			{200 << 20, 1 << 40, false, true},
			{260 << 20, 1 << 40, false, true}, // a little more than the reserve is needed to resume
			{280 << 20, 1 << 40, true, true},
			{260 << 20, 1 << 40, true, true},
			{100 << 20, 1 << 40, false, false},
			{30 << 20, 100 << 20, true, true},
			{20 << 20, 100 << 20, false, true},
			{0, 100 << 20, false, false},
		} {
			fs.TestingSetDiskUsage(vfs.DiskUsage{AvailBytes: tc.free, TotalBytes: tc.size})
			time.Sleep(reserveFresh)
			clients, entries := r.forClients(), r.ForEntries()
			if (clients == nil) != tc.clients || (entries == nil) != tc.entries {
				t.Errorf("%d of %d free: %v, %v", tc.free, tc.size, clients, entries)
			}
			if clients != nil && (kv.CodeOf(clients) != kv.CodeStorageFull || kv.OutcomeOf(clients) != kv.OutcomeNotApplied) {
				t.Error(clients)
			}
		}
	})
}

// TestCompactionsUseTheReserve: their copies do not cause refusals, until half of the reserve is gone.
func TestCompactionsUseTheReserve(t *testing.T) {
	for free, refused := range map[uint64]bool{200 << 20: false, 100 << 20: true} {
		fs := engine.NewMemFS()
		fs.TestingSetDiskUsage(vfs.DiskUsage{AvailBytes: free, TotalBytes: 1 << 40})
		r := &Reserve{fs: fs}
		r.countAsFree(func() int64 { return 200 << 20 })
		if err := r.forClients(); err != nil != refused {
			t.Errorf("with %d free: %v", free, err)
		}
	}
}

// TestBallast: another program fills the disk. The node deletes its ballast, uses that space only for
// deletes, and makes a new one when there is room again.
func TestBallast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 1 << 40
		fs := engine.NewMemFS()
		r := &Reserve{fs: fs, ballast: true}
		for _, tc := range []struct {
			free    int64
			level   diskLevel
			ballast bool
		}{
			{1 << 30, levelRoomy, true},
			{200 << 20, levelRefusesClients, true},
			{0, levelRefusesEntries, false},
			{ballastOf(size), levelRefusesEntries, false},
			{0, levelExhausted, false},
			{kv.DiskReserve(size) + ballastOf(size)/2, levelRefusesClients, false},
			{400 << 20, levelLow, true},
		} {
			fs.TestingSetDiskUsage(vfs.DiskUsage{AvailBytes: uint64(tc.free), TotalBytes: size})
			time.Sleep(reserveFresh)
			if level := r.current().level; level != tc.level || exists(fs, ballastFile) != tc.ballast {
				t.Errorf("%+v: level %d, ballast %t", tc, level, exists(fs, ballastFile))
			}
		}
	})
}

// TestAwaitReserve: a node that stopped because of a full disk starts again when there is
// space.
func TestAwaitReserve(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs, log := engine.NewMemFS(), slog.New(slog.DiscardHandler)
		full := fmt.Errorf("write: %w", syscall.ENOSPC)
		if !IsFull(errors.Join(errors.New("other"), full)) || IsFull(errors.New("other")) || IsFull(nil) {
			t.Error("a full disk is not distinguished from other failures")
		}
		fs.TestingSetDiskUsage(vfs.DiskUsage{AvailBytes: 1, TotalBytes: 1 << 40})
		time.AfterFunc(time.Hour, func() { fs.TestingSetDiskUsage(vfs.DiskUsage{AvailBytes: 1 << 39, TotalBytes: 1 << 40}) })
		began := time.Now()
		if err := Await(t.Context(), fs, "data", full, log); err != nil || time.Since(began) < time.Hour {
			t.Errorf("after %s: %v", time.Since(began), err)
		}
		fs.TestingSetDiskUsage(vfs.DiskUsage{TotalBytes: 1 << 40})
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := Await(ctx, fs, "data", full, log); !errors.Is(err, context.DeadlineExceeded) {
			t.Error(err)
		}
	})
}
