package raftlog

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime/debug"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"

	"github.com/quorate-db/quorate/internal/disk/pebbleutil"
	"github.com/quorate-db/quorate/kv"
)

const (
	boltFile    = "raft.db"
	boltTemp    = "raft.db.new"
	boltDamaged = "raft.db.damaged"
	// boltLockTimeout bounds the wait for another process that has the file open.
	boltLockTimeout = 2 * time.Second
)

// Bolt is the log and the stable values of one replica in its own raft-boltdb file. It adds the
// invariants of this package. It refuses gaps and so may report itself as monotonic, which the
// library needs to avoid a livelock after installing a snapshot. It adds checksums, which
// bolt's data pages lack. OpenBolt reads the whole file, and reports damage as kv.CodeCorrupt.
type Bolt struct {
	replica replica
	inner   *raftboltdb.BoltStore
	ledger  ledger
}

// OpenBolt opens the store in a directory of the operating system, and creates both if they do
// not exist. The file of another shard or incarnation is reported as corrupt.
func OpenBolt(dir string, shard kv.ShardID, incarnation uint64) (*Bolt, error) {
	path := filepath.Join(dir, boltFile)
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
		if err := createBolt(dir); err != nil {
			return nil, boltError("create", err)
		}
	} else if err != nil {
		return nil, boltError("open", err)
	} else if err := checkBoltFile(path); err != nil {
		return nil, boltError("open", err)
	}
	inner, err := openBoltFile(path)
	if err != nil {
		return nil, boltError("open", err)
	}
	b := &Bolt{replica: replica{shard, incarnation}, inner: inner}
	if b.ledger.run, err = b.findRun(); err != nil {
		return nil, errors.Join(boltError("open", err), inner.Close())
	}
	return b, nil
}

// try converts a panic into an error. Bolt panics on a page that makes no sense, and a memory
// fault means that the kernel cannot read a page of a mapped file.
func try[T any](do func() (T, error)) (result T, err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			err = kv.Errorf(kv.CodeCorrupt, kv.OutcomeUnknown, "raft log: bolt: %v", p)
		}
	}()
	return do()
}

func tryDo(do func() error) error {
	_, err := try(func() (struct{}, error) { return struct{}{}, do() })
	return err
}

// openBoltFile opens a file without bolt's free list on disk: writing it costs
// at every commit, and it can be found again when the file is opened.
func openBoltFile(path string) (*raftboltdb.BoltStore, error) {
	return try(func() (*raftboltdb.BoltStore, error) {
		return raftboltdb.New(raftboltdb.Options{Path: path, BoltOptions: &bbolt.Options{
			Timeout:        boltLockTimeout,
			NoFreelistSync: true,
			FreelistType:   bbolt.FreelistMapType,
		}})
	})
}

// createBolt creates an empty file under another name first, because bolt cannot open one that
// a crash left incomplete.
func createBolt(dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	temp := filepath.Join(dir, boltTemp)
	if err := os.RemoveAll(temp); err != nil {
		return err
	}
	empty, err := openBoltFile(temp)
	if err != nil {
		return err
	}
	if err := empty.Close(); err != nil {
		return err
	}
	if err := os.Rename(temp, filepath.Join(dir, boltFile)); err != nil {
		return err
	}
	return errors.Join(pebbleutil.SyncDir(vfs.Default, dir), pebbleutil.SyncDir(vfs.Default, filepath.Dir(dir)))
}

// RemoveBolt deletes the files that OpenBolt created in a directory, and the directory if it is
// then empty. The Bolt must be closed.
func RemoveBolt(dir string) error {
	for _, name := range []string{boltFile, boltTemp, boltDamaged} {
		if err := os.Remove(filepath.Join(dir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return boltError("remove", err)
		}
	}
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil && len(entries) == 0 {
		if err = os.Remove(dir); err == nil {
			err = pebbleutil.SyncDir(vfs.Default, filepath.Dir(dir))
		}
	} else if err == nil {
		err = pebbleutil.SyncDir(vfs.Default, dir)
	}
	if err != nil {
		return boltError("remove", err)
	}
	return nil
}

func (b *Bolt) findRun() (run, error) {
	return try(func() (run, error) {
		first, err := b.inner.FirstIndex()
		if err != nil {
			return run{}, err
		}
		last, err := b.inner.LastIndex()
		return run{first, last}, err
	})
}

// Close closes the file.
func (b *Bolt) Close() error {
	b.ledger.writing.Lock()
	defer b.ledger.writing.Unlock()
	if err := b.inner.Close(); err != nil {
		return boltError("close", err)
	}
	return nil
}

// IsMonotonic implements raft.MonotonicLogStore: gaps are refused (L2).
func (b *Bolt) IsMonotonic() bool { return true }

// FirstIndex implements raft.LogStore.
func (b *Bolt) FirstIndex() (uint64, error) {
	run, _ := b.ledger.view()
	return run.first, nil
}

// LastIndex implements raft.LogStore.
func (b *Bolt) LastIndex() (uint64, error) {
	run, _ := b.ledger.view()
	return run.last, nil
}

// GetLog implements raft.LogStore, with the errors of Store.GetLog.
func (b *Bolt) GetLog(index uint64, log *raft.Log) error {
	return b.ledger.read(index, func() (bool, error) {
		var stored raft.Log
		err := tryDo(func() error { return b.inner.GetLog(index, &stored) })
		if errors.Is(err, raft.ErrLogNotFound) {
			return false, nil
		}
		key := b.replica.logKey(index)
		if err != nil {
			return true, corrupt(key, err) // msgpack that does not decode
		}
		return true, decodeEntry(key, stored.Data, index, log)
	})
}

// StoreLog implements raft.LogStore.
func (b *Bolt) StoreLog(log *raft.Log) error { return b.StoreLogs([]*raft.Log{log}) }

// StoreLogs implements raft.LogStore: one transaction, on disk when it returns. The data that
// raft-boltdb stores is the whole entry in this package's encoding.
func (b *Bolt) StoreLogs(logs []*raft.Log) error {
	return b.ledger.append(logs, func(run) error {
		outer := make([]*raft.Log, len(logs))
		for i, log := range logs {
			data := encodeEntry(make([]byte, 0, encodedBytes(log)), b.replica.logKey(log.Index), log)
			outer[i] = &raft.Log{Index: log.Index, Data: data}
		}
		if err := tryDo(func() error { return b.inner.StoreLogs(outer) }); err != nil {
			return boltError("store", err)
		}
		return nil
	})
}

// DeleteRange implements raft.LogStore, under the rules of Store.DeleteRange.
func (b *Bolt) DeleteRange(min, max uint64) error {
	return b.ledger.remove(min, max, func(_, removed run) error {
		err := tryDo(func() error { return b.inner.DeleteRange(removed.first, removed.last) })
		if err != nil {
			return boltError("delete", err)
		}
		// raft-boltdb moves a cursor while it deletes, which has been a source of bugs in bolt.
		want, _ := b.ledger.view()
		got, err := b.findRun()
		if err == nil && got != want {
			err = fmt.Errorf("entries %d to %d remain, want %d to %d", got.first, got.last, want.first, want.last)
		}
		if err != nil {
			return boltError("delete", err)
		}
		return nil
	})
}

// Set implements raft.StableStore; on disk when it returns.
func (b *Bolt) Set(key, value []byte) error {
	return b.ledger.write(func() error {
		sealed := sealValue(b.replica.stableKey(key), value)
		if err := tryDo(func() error { return b.inner.Set(key, sealed) }); err != nil {
			return boltError("set", err)
		}
		return nil
	})
}

// Get implements raft.StableStore, with the errors of Store.Get.
func (b *Bolt) Get(key []byte) ([]byte, error) {
	stored, err := try(func() ([]byte, error) { return b.inner.Get(key) })
	if errors.Is(err, raftboltdb.ErrKeyNotFound) {
		return nil, ErrKeyNotFound
	}
	if err != nil {
		return nil, kv.Errorf(codeOf(err), kv.OutcomeNone, "raft log: bolt: get: %w", err)
	}
	return openValue(b.replica.stableKey(key), stored)
}

// SetUint64 implements raft.StableStore.
func (b *Bolt) SetUint64(key []byte, value uint64) error { return setUint64(b, key, value) }

// GetUint64 implements raft.StableStore.
func (b *Bolt) GetUint64(key []byte) (uint64, error) { return getUint64(b, key) }

// boltError returns the typed error of a write or of the file as a whole.
func boltError(what string, cause error) error {
	return kv.Errorf(codeOf(cause), kv.OutcomeUnknown, "raft log: bolt: %s: %w", what, cause)
}
