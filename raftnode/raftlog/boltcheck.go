package raftlog

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"

	"github.com/quorate-db/quorate/internal/disk/pebbleutil"
	"github.com/quorate-db/quorate/kv"
)

// checkBoltFile reads every page that a file refers to. When bolt opens a file for writing, it does
// the same on a goroutine of its own, where a panic at a damaged page would end the process.
func checkBoltFile(path string) error {
	err := tryDo(func() error {
		db, err := bbolt.Open(path, 0o600, &bbolt.Options{Timeout: boltLockTimeout, ReadOnly: true})
		if err != nil {
			return err
		}
		defer db.Close()
		return db.View(func(tx *bbolt.Tx) error {
			if info, err := os.Stat(path); err == nil && info.Size() < tx.Size() {
				return fmt.Errorf("the file has %d of %d bytes", info.Size(), tx.Size())
			}
			return tx.ForEach(func(_ []byte, b *bbolt.Bucket) error { return checkBucket(b, tx.Size()) })
		})
	})
	var errno syscall.Errno
	if err == nil || errors.Is(err, bolterrors.ErrTimeout) || errors.As(err, &errno) && errno != syscall.EIO && errno != syscall.EBADF {
		return err // in use, or not permitted; an empty file gives EBADF
	}
	return kv.Errorf(kv.CodeCorrupt, kv.OutcomeUnknown, "%s is damaged: %w", path, err)
}

// checkBucket checks that the keys of a bucket ascend, that the branches lead to each of them, and
// that its pages fit into a file of the given size.
func checkBucket(b *bbolt.Bucket, fileBytes int64) error {
	var last []byte
	err := b.ForEach(func(key, _ []byte) error {
		if found, _ := b.Cursor().Seek(key); bytes.Compare(key, last) <= 0 || !bytes.Equal(found, key) {
			return errors.New("its keys are out of order")
		}
		last = key
		return nil
	})
	if s := b.Stats(); err == nil && int64(s.BranchAlloc)+int64(s.LeafAlloc) > fileBytes {
		err = errors.New("its pages are larger than the file")
	}
	return err
}

// SetBoltAside renames the damaged file in a directory, so that OpenBolt creates an empty one. It
// replaces a file that was put aside before.
func SetBoltAside(dir string) error {
	if err := os.Rename(filepath.Join(dir, boltFile), filepath.Join(dir, boltDamaged)); err != nil {
		return boltError("put aside", err)
	}
	return pebbleutil.SyncDir(vfs.Default, dir)
}
