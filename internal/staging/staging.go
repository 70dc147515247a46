// Package staging keeps the tables of a partly received image, so that its transfer can continue after
// an interruption, also in a later process. The receiver saves a Checkpoint after each table. The
// sender then writes the same image from the checkpoint's position, to a Continuation.
package staging

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quorate-db/quorate/internal/disk/pebbleutil"
	"github.com/quorate-db/quorate/kv"
)

// Continuation asks an image for what follows a position. If the position is of another image, the
// whole image is written.
type Continuation struct {
	io.Writer
	Position []byte
}

// Resume is what a node's replicas need to plan and continue transfers. Large and Checkpoint are both set, or neither.
type Resume struct {
	// Large reports whether a shard is large enough for it. The images of such a shard can be written
	// more than once, and to a Continuation.
	Large func(kv.ShardID) bool
	// Checkpoint returns how far the last transfer to this node got.
	Checkpoint func(kv.ShardID) (Checkpoint, bool)
	// ImageBytes estimates the size of a shard's image. If it is nil, a follower gets the log while there is one.
	ImageBytes func(kv.ShardID) (bytes int64, known bool)
	// Streams reports whether all nodes accept the transfers of kv.Level5. It must be cheap.
	Streams func() bool
	// WantsSpace reports whether images that no transfer reads take too much disk space. It may be nil.
	WantsSpace func() bool
}

// Ingestion is an engine's ingestion, together with its files.
type Ingestion struct {
	Writer
	Tables *Tables
}

// Writer has the methods of engine.Ingestion.
type Writer interface {
	Add(key, value []byte) error
	Commit() error
	Close() error
}

// Tables are the files of an ingestion. Closing the ingestion removes those in Paths.
type Tables struct {
	Name     string // unique in the directory; the files are named after it
	Paths    []string
	Finished int // so many of them are complete and synced
}

// Checkpoint describes the part of an image that is in finished tables.
type Checkpoint struct {
	Name     string `json:"name"`
	Tables   int    `json:"tables"`
	Index    uint64 `json:"index"`    // the image's position in the log
	Bytes    int64  `json:"bytes"`    // about how much of the image has arrived
	Position []byte `json:"position"` // for the sender
	State    []byte `json:"state"`    // for the receiver
}

// A checkpoint's file is checkpointFormat, the JSON of a Checkpoint, and the CRC-32C of both.
const (
	checkpointFormat   = 1
	checkpointPattern  = "shard-%d.checkpoint"
	checkpointBytesMax = 1 << 20
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Dir is a staging directory. It has no subdirectories, so that earlier releases can empty it.
type Dir struct {
	FS   vfs.FS
	Path string
}

// In returns the staging directory of the store in a directory.
func In(fsys vfs.FS, store string) Dir { return Dir{fsys, fsys.PathJoin(store, "staging")} }

// Table returns the path of an ingestion's table. Tables are numbered from 0.
func (d Dir) Table(name string, number int) string {
	return d.FS.PathJoin(d.Path, fmt.Sprintf("%s-%06d.sst", name, number))
}

// Tables returns the tables of a checkpoint.
func (d Dir) Tables(c Checkpoint) Tables {
	t := Tables{Name: c.Name, Finished: c.Tables}
	for i := range c.Tables {
		t.Paths = append(t.Paths, d.Table(c.Name, i))
	}
	return t
}

func (d Dir) checkpoint(shard kv.ShardID) string {
	return d.FS.PathJoin(d.Path, fmt.Sprintf(checkpointPattern, uint64(shard)))
}

// Save replaces a shard's checkpoint. A crash leaves the old one or the new one.
func (d Dir) Save(shard kv.ShardID, c Checkpoint) error {
	body, err := json.Marshal(c)
	if err != nil {
		return err
	}
	data := append([]byte{checkpointFormat}, body...)
	data = binary.BigEndian.AppendUint32(data, crc32.Checksum(data, castagnoli))
	path := d.checkpoint(shard)
	f, err := d.FS.Create(path+".tmp", vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	if _, err = f.Write(data); err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err == nil {
		err = pebbleutil.SyncDir(d.FS, d.Path) // the tables are found before the checkpoint is
	}
	if err != nil {
		return errors.Join(err, d.FS.Remove(path+".tmp"))
	}
	return d.FS.Rename(path+".tmp", path)
}

// Load returns a shard's checkpoint. One that cannot be read counts as missing: the transfer then
// begins again.
func (d Dir) Load(shard kv.ShardID) (c Checkpoint, ok bool) {
	f, err := d.FS.Open(d.checkpoint(shard))
	if err != nil {
		return c, false
	}
	data, err := io.ReadAll(io.LimitReader(f, checkpointBytesMax))
	end := len(data) - crc32.Size
	if errors.Join(err, f.Close()) != nil || end < 1 || data[0] != checkpointFormat ||
		crc32.Checksum(data[:end], castagnoli) != binary.BigEndian.Uint32(data[end:]) || json.Unmarshal(data[1:end], &c) != nil {
		return Checkpoint{}, false
	}
	return c, true
}

// Release durably removes a shard's checkpoint, if there is one, and leaves its tables to the caller.
func (d Dir) Release(shard kv.ShardID) error {
	switch err := d.FS.Remove(d.checkpoint(shard)); {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	}
	return pebbleutil.SyncDir(d.FS, d.Path)
}

// Discard removes a shard's checkpoint and its tables.
func (d Dir) Discard(shard kv.ShardID) error {
	c, _ := d.Load(shard)
	err := d.Release(shard)
	for _, path := range d.Tables(c).Paths {
		err = errors.Join(err, d.FS.Remove(path))
	}
	return err
}

// Checkpoints returns the checkpoints that can be read.
func (d Dir) Checkpoints() (map[kv.ShardID]Checkpoint, error) {
	names, err := d.FS.List(d.Path)
	all := map[kv.ShardID]Checkpoint{}
	for _, name := range names {
		var shard uint64
		if _, err := fmt.Sscanf(name, checkpointPattern, &shard); err != nil {
			continue
		}
		if c, ok := d.Load(kv.ShardID(shard)); ok {
			all[kv.ShardID(shard)] = c
		}
	}
	return all, err
}

// Clean removes everything but the checkpoints that have all their tables, and those tables. Nothing
// else may use the directory meanwhile.
func (d Dir) Clean() error {
	checkpoints, err := d.Checkpoints()
	if err != nil {
		return err
	}
	names, err := d.FS.List(d.Path)
	if err != nil {
		return err
	}
	unused := map[string]bool{}
	for _, name := range names {
		unused[d.FS.PathJoin(d.Path, name)] = true
	}
	for shard, c := range checkpoints {
		paths, whole := append(d.Tables(c).Paths, d.checkpoint(shard)), true
		for _, path := range paths {
			whole = whole && unused[path]
		}
		for _, path := range paths {
			if whole {
				delete(unused, path)
			}
		}
	}
	for _, name := range names {
		if path := d.FS.PathJoin(d.Path, name); unused[path] {
			if err := d.FS.Remove(path); err != nil {
				return err
			}
		}
	}
	return nil
}
