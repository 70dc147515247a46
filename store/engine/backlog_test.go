package engine

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quorate-db/quorate/internal/disk/pebbleutil"
	"github.com/quorate-db/quorate/internal/testing/faultfs"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func set(e Engine, value string, keys ...string) error {
	b := e.NewBatch(false)
	for _, key := range keys {
		b.Set([]byte(key), []byte(value))
	}
	return errors.Join(b.Commit(), b.Close())
}

const tableKeys = 200

func tableKey(i int) string { return fmt.Sprintf("m%03d|", i) }

// writeTable returns a closed engine's only table, which has tableKeys keys in many blocks.
func writeTable(t *testing.T, fs FS) (path string) {
	e, random := mustOpen(t, fs), rand.NewChaCha8([32]byte{})
	b := e.NewBatch(false)
	for i := range tableKeys {
		value := make([]byte, 500)
		_, _ = random.Read(value)
		b.Set([]byte(tableKey(i)), value)
	}
	check(t, errors.Join(b.Commit(), b.Close(), e.Flush(), e.Close()))
	names, err := fs.List("db")
	check(t, err)
	for _, name := range names {
		if strings.HasSuffix(name, ".sst") {
			path = "db/" + name
		}
	}
	return path
}

// badBlock returns a switch for the reads of one byte in the middle of the table of writeTable.
func badBlock(path *string) *faultfs.Switch {
	return faultfs.NewSwitch(func(op faultfs.Op) bool {
		const at = 50_000
		return op.Kind == faultfs.OpReadAt && *path != "" && strings.HasSuffix(op.Path, strings.TrimPrefix(*path, "db")) && op.Offset <= at && at < op.Offset+op.Bytes
	})
}

// addLayer flushes a table that overlaps all others.
func addLayer(t *testing.T, e Engine, i int) {
	t.Helper()
	check(t, errors.Join(set(e, fmt.Sprint(i), "a|", "z|"), e.Flush()))
}

// gatedCompactions holds up the creation of files, except those of flushes.
type gatedCompactions struct {
	FS
	gate *faultfs.Gate
}

func (g gatedCompactions) Create(name string, category vfs.DiskWriteCategory) (File, error) {
	if category != pebbleutil.CategoryFlush {
		_ = g.gate.Before(faultfs.Op{Path: name}) // never fails
	}
	return g.FS.Create(name, category)
}

func TestWritesWaitForCompactions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		compactions := faultfs.NewGate(faultfs.PathSuffix(".sst"))
		e := mustOpen(t, gatedCompactions{NewMemFS(), compactions})
		defer mustClose(t, e)
		compactions.Close()
		go func() {
			for i := range 2 * l0Max {
				if err := errors.Join(set(e, fmt.Sprint(i), "a|", "z|"), e.Flush()); err != nil {
					t.Error(err)
				}
			}
		}()
		synctest.Wait()
		if layers := e.(*pebbleEngine).layers(); layers != l0Max {
			t.Errorf("writes stop at %d layers", layers)
		}
		compactions.Open()
		time.Sleep(time.Minute)
		if got := get(t, e, "z|"); got != fmt.Sprint(2*l0Max-1) {
			t.Errorf("the last write is number %s", got)
		}
	})
}

func TestWritesDoNotWaitForCompactionsThatMeetDamage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var path string
		bad := badBlock(&path)
		fs := faultfs.Wrap(NewMemFS(), bad)
		path = writeTable(t, fs)
		bad.Fail(syscall.EIO, 0, -1)
		e := mustOpen(t, fs)
		defer mustClose(t, e)
		for i := range 2 * l0Max {
			addLayer(t, e, i)
		}
		if bad.Fired() == 0 {
			t.Error("no compaction has met the bad block")
		}
	})
}
