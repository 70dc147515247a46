package raftlog

import (
	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// Steps that planted.go replaces with faulty ones. Nothing else assigns them.
var (
	syncSegment   = vfs.File.SyncData
	commitOptions = pebble.Sync
	setStable     = (*Store).set
)
