package sim

import (
	"errors"
	"io"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quorate-db/quorate/internal/testing/simnet"
	"github.com/quorate-db/quorate/kv"
)

// engineDir holds the tables of a node's database.
const engineDir = "/var/data/store/engine"

// damage records bad blocks on a machine.
type damage struct {
	spoiled   atomic.Bool // it has had one
	unchecked atomic.Bool // a nemesis has caused one, and no check has found the data whole since
	reads     *readErrors
}

// Spoil overwrites some bytes of the largest table of a node's database, at a fraction of its length.
// From then on, repairs on this machine are expected.
func (n *Node) Spoil(at float64) error {
	n.changing <- struct{}{}
	defer func() { <-n.changing }()
	n.spoiled.Store(true)
	mem := n.files()
	names, err := mem.List(engineDir)
	if err != nil {
		return err
	}
	var path string
	var size int64
	for _, name := range slices.DeleteFunc(names, func(name string) bool { return !strings.HasSuffix(name, ".sst") }) {
		if info, err := mem.Stat(mem.PathJoin(engineDir, name)); err == nil && info.Size() > size {
			path, size = mem.PathJoin(engineDir, name), info.Size()
		}
	}
	if size < 16 {
		return errors.New("there is no table")
	}
	f, err := mem.OpenReadWrite(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	block, offset := make([]byte, 16), min(int64(at*float64(size)), size-16)
	if _, err := f.ReadAt(block, offset); err != nil && err != io.EOF {
		return errors.Join(err, f.Close())
	}
	for i := range block {
		block[i] ^= 0x5a
	}
	_, err = f.WriteAt(block, offset)
	return errors.Join(err, f.Sync(), f.Close())
}

// files returns the machine's disk, without its faults.
func (n *Node) files() *vfs.MemFS {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.disk.mem
}

// CopyDisk returns what a snapshot of the machine's disk holds now.
func (n *Node) CopyDisk() *vfs.MemFS {
	n.changing <- struct{}{}
	defer func() { <-n.changing }()
	n.mu.Lock()
	d := n.disk
	n.mu.Unlock()
	return d.crash(100, n.rng, func() {})
}

// PutBack ends the process, and replaces the disk by a copy.
func (n *Node) PutBack(disk *vfs.MemFS) {
	n.changing <- struct{}{}
	defer func() { <-n.changing }()
	if n.server() != nil {
		n.crashLocked(simnet.Killed, 100, nil)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.disk = n.newDisk(disk)
}

// restarting describes a node that counts as one that keeps restarting, "" if none does. When that ends,
// it gets replicas again.
func (c *Cluster) restarting() string {
	for _, n := range c.members() {
		if running := n.server(); running != nil && running.Restarting() > 0 {
			return n.name + " counts as restarting"
		}
	}
	return ""
}

// mayRepair reports whether the machine of a node has had its disk damaged (C8).
func (c *Cluster) mayRepair(id kv.NodeID) bool {
	return slices.ContainsFunc(c.nodes, func(n *Node) bool { return n.spoiled.Load() && n.ID() == id })
}
