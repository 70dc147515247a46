//go:build planted

package raftlog

import (
	"bytes"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quorate-db/quorate/kv/planted"
)

// The fault of a process is planted before this runs.
func init() {
	switch {
	case planted.On(planted.AckBeforeSync):
		syncSegment, commitOptions = func(vfs.File) error { return nil }, pebble.NoSync
	case planted.On(planted.VoteForgotten):
		setStable = func(s *Store, key, value []byte) error {
			if bytes.HasPrefix(key, []byte("LastVote")) {
				return nil
			}
			return s.set(key, value)
		}
	}
}
