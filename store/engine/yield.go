package engine

import (
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quorate-db/quorate/internal/cpu"
)

const (
	// categoryCompaction is how Pebble marks the files that a compaction creates.
	categoryCompaction vfs.DiskWriteCategory = "pebble-compaction"
	// l0Urgent is the number of level-0 layers from which compactions no longer yield to requests.
	l0Urgent = l0Max / 2
)

// yieldingFS paces compactions by their writes, during which Pebble holds no locks. Flushes run at full
// speed, because writes and splits wait for them. Pebble compares file systems with ==.
type yieldingFS struct {
	FS
	pacer  *cpu.Pacer
	engine *pebbleEngine
}

func (f yieldingFS) Create(name string, category vfs.DiskWriteCategory) (File, error) {
	file, err := f.FS.Create(name, category)
	if err != nil || f.pacer == nil || category != categoryCompaction || f.engine.compactionsUrgent() {
		return file, err
	}
	return yieldingFile{file, f.pacer.Begin(cpu.Upkeep)}, nil
}

// Unwrap implements vfs.FS.
func (f yieldingFS) Unwrap() FS { return f.FS }

type yieldingFile struct {
	File
	job *cpu.Job
}

func (f yieldingFile) Write(p []byte) (int, error) {
	f.job.Step()
	return f.File.Write(p)
}

// compactionsUrgent reports whether writes would soon have to wait for compactions.
func (e *pebbleEngine) compactionsUrgent() bool {
	return e.backlog.layers.Load() >= l0Urgent && e.layers() >= l0Urgent
}
