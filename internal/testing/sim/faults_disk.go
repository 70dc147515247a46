package sim

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"strings"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quorate-db/quorate/internal/testing/faultfs"
	"github.com/quorate-db/quorate/internal/testing/simnet"
	"github.com/quorate-db/quorate/kv"
)

// diskFaults are the faults of disks.
var diskFaults = []fault{
	{3, (*nemesis).noRoom},
	{2, (*nemesis).cutLog},
	{2, (*nemesis).slowDisk},
}

// slowDisk makes every sync of a node take up to two seconds for a while.
func (n *nemesis) slowDisk() {
	node, sync := n.node(), 125*time.Millisecond<<n.rng.IntN(5)
	n.c.fault("slow-disk", "%s takes %s", node.name, sync)
	node.SlowDisk(sync)
	n.pause(n.about(5 * time.Second))
	node.SlowDisk(0)
}

// tables selects the files that a full disk refuses first: tables of both stores, and snapshot
// files. They are written again after a failure. Failing writes to the Raft log are another fault:
// see failDisk.
func (d *disk) tables(op faultfs.Op) bool {
	return !(d.spare.Load() && strings.Contains(op.Path, "staging")) && (op.Kind == faultfs.OpCreate || op.Kind == faultfs.OpWrite) &&
		(strings.HasSuffix(op.Path, ".sst") || strings.Contains(op.Path, ".snapshot"))
}

// NoRoom leaves no space for tables on the disk of a running process. If the disk reports that,
// the node refuses writes; otherwise, its writes fail. Staged files may still fit: then the disk
// is full between the installation of a state and its flush.
func (n *Node) NoRoom(says, staged bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.run != nil {
		n.disk.none.Store(says)
		n.disk.spare.Store(staged)
		n.disk.room.Fail(syscall.ENOSPC, 0, -1)
	}
}

// Room undoes NoRoom.
func (n *Node) Room() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.disk.none.Store(false)
	n.disk.room.Heal()
}

// noRoom fills a node's disk for a while. Every other time, the node has to install a snapshot
// meanwhile.
func (n *nemesis) noRoom() {
	node := n.node()
	install, says := n.rng.IntN(2) == 0, n.rng.IntN(2) == 0
	n.c.fault("no-room", "%s, behind the others: %t, says so: %t", node.name, install, says)
	if install {
		node.Crash(n.kind(), n.surviving(), n.rng)
		n.pause(n.about(3 * time.Second))
		for _, other := range n.c.nodes {
			if other != node {
				other.snapshotAll()
			}
		}
		n.restart(node)
	}
	node.NoRoom(says, n.rng.IntN(2) == 0)
	n.pause(n.about(6 * time.Second))
	node.Room()
}

// snapshotAll makes a node write all states to disk and truncate all logs.
func (n *Node) snapshotAll() {
	running := n.server()
	if running == nil {
		return
	}
	for _, r := range running.Host().Replicas() {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		_ = r.Snapshot(ctx) // may fail while another one is sent
		cancel()
	}
}

// CutLog ends the process and removes bytes from the end of its Raft log. It reports whether the
// process was running. Before that, it stops writes for as long as a node may take to record how
// far its log was synced: the node cannot notice the loss of later entries.
func (n *Node) CutLog(bytes int) bool {
	n.Stall(true)
	defer n.Stall(false)
	time.Sleep(500 * time.Millisecond)
	n.changing <- struct{}{}
	defer func() { <-n.changing }()
	if n.server() == nil {
		return false
	}
	n.crashLocked(simnet.Killed, 100, nil)
	if err := n.disk.cutLog(bytes); err != nil {
		n.c.watch.violation("cut the log of %s: %v", n.name, err)
	}
	return true
}

// cutLog removes bytes from the end of the newest write-ahead log, and the room after it.
func (d *disk) cutLog(count int) error {
	const dir = "/var/data/raftlog"
	names, err := d.mem.List(dir)
	if err != nil {
		return err
	}
	newest := ""
	for _, name := range names {
		if strings.HasSuffix(name, ".log") {
			newest = max(newest, name)
		}
	}
	path := d.mem.PathJoin(dir, newest)
	f, err := d.mem.Open(path)
	if err != nil {
		return err
	}
	data, err := io.ReadAll(f)
	if err != nil {
		return err
	}
	if err := f.Close(); err != nil {
		return err
	}
	data = bytes.TrimRight(data, "\x00")
	if f, err = d.mem.Create(path, vfs.WriteCategoryUnspecified); err != nil {
		return err
	}
	if _, err := f.Write(data[:max(0, len(data)-count)]); err != nil {
		return err
	}
	if err := f.Sync(); err != nil {
		return err
	}
	return f.Close()
}

// cutLog makes a node lose the end of its Raft log while it is down. It waits until the node has
// recovered: a cluster tolerates one such loss at a time.
func (n *nemesis) cutLog() {
	if !n.c.losing.TryLock() {
		return
	}
	defer n.c.losing.Unlock()
	node, bytes := n.node(), 1+n.rng.IntN(12<<10)
	if node.isOut() || n.c.fragile() != "" || !node.CutLog(bytes) {
		return
	}
	n.c.fault("log-cut", "%s loses %d bytes", node.name, bytes)
	n.pause(n.about(2 * time.Second))
	n.restart(node)
	for n.c.cutLogs() != "" && n.pause(500*time.Millisecond) {
	}
}

// cutLogs names a replica that has not recovered from a cut log, "" if there is none.
func (c *Cluster) cutLogs() string {
	for _, n := range c.members() {
		running := n.server()
		if running == nil {
			return n.name + " is down"
		}
		for _, r := range running.Host().Replicas() {
			s := r.Status()
			if s.Role == kv.RoleStopped && s.Failure == "" {
				return fmt.Sprintf("%s has not looked at its log yet", s.ID)
			}
			if p := s.Problem; p != nil && p.Code == "log-cut-short" && p.Severity != kv.SeverityCritical {
				return fmt.Sprintf("%s: %s", s.ID, p.Summary)
			}
		}
	}
	return ""
}
