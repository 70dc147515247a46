package sim

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quorate-db/quorate/internal/testing/simnet"
	"github.com/quorate-db/quorate/kv"
)

// sickFaults are faults of machines that keep running.
var sickFaults = []fault{
	{3, (*nemesis).badBlock},
	{2, (*nemesis).oldDisk},
	{3, (*nemesis).jumpClocks},
}

// jumpClocks moves wall clocks by up to two hours for some seconds, as a wrong time server does.
func (n *nemesis) jumpClocks() {
	nodes := n.some(1 + n.rng.IntN(len(n.c.nodes)))
	by := time.Duration(n.rng.Int64N(int64(4*time.Hour))) - 2*time.Hour
	n.c.fault("clock-jump", "%s by %s", names(nodes), by.Round(time.Second))
	for _, node := range nodes {
		node.Jump(by)
	}
	n.pause(n.about(5 * time.Second))
	for _, node := range nodes {
		node.Jump(0)
	}
}

// badBlock damages a table of a node. Every other time the node restarts, so that no cache hides the
// damage. It waits for the repair: a cluster tolerates one loss at a time.
func (n *nemesis) badBlock() {
	if !n.c.losing.TryLock() {
		return
	}
	defer n.c.losing.Unlock()
	node, at, restart := n.node(), n.rng.Float64(), n.rng.IntN(2) == 0
	if node.isOut() || n.c.fragile() != "" || node.Spoil(at) != nil {
		return
	}
	node.unchecked.Store(true)
	n.c.fault("bad-block", "%s at %.2f of a table, restarts: %t", node.name, at, restart)
	if restart {
		node.Crash(simnet.Killed, 100, nil)
		n.restart(node)
	}
	for n.pause(2*time.Second) && n.c.damaged() != "" {
	}
}

// damaged checks the data of the machines that had a bad block. It describes damage that remains, "" if
// there is none.
func (c *Cluster) damaged() string {
	for _, n := range c.members() {
		if !n.unchecked.Load() {
			continue
		}
		if found := cmp.Or(n.check(), n.repairing()); found != "" {
			return n.name + ": " + found
		}
		n.unchecked.Store(false)
	}
	return ""
}

// repairing names a replica that is damaged or waits for its state, "" if there is none. A check
// finds nothing in a database that has been replaced by an empty one.
func (n *Node) repairing() string {
	running := n.server()
	if running == nil {
		return "it is down"
	}
	for _, r := range running.Host().Replicas() {
		if s := r.Status(); s.Role == kv.RoleStopped || s.Problem != nil && s.Problem.Code == "replica-damaged" {
			return fmt.Sprintf("%s is not repaired", s.ID)
		}
	}
	return ""
}

// check runs a check of the cluster's data, and describes what it finds on this node.
func (n *Node) check() string {
	running := n.server()
	for begin := true; running != nil && n.server() == running; begin = false {
		checks, err := running.CheckData(context.Background(), begin)
		own := slices.IndexFunc(checks, func(c kv.NodeCheck) bool { return c.Node == running.Identity().Node() })
		switch {
		case err != nil || own < 0:
			return fmt.Sprint("it is not checked: ", err)
		case checks[own].Running:
			time.Sleep(200 * time.Millisecond)
		case len(checks[own].Damage)+len(checks[own].Skipped) > 0:
			return fmt.Sprintf("a check finds %q and skips %q", checks[own].Damage, checks[own].Skipped)
		default:
			return ""
		}
	}
	return "it is down"
}

// oldDisk puts a node back to a copy of its disk, once all others can tell that the copy is old. Before
// that, writes may be lost (docs/damage.md). It waits until the node has caught up.
func (n *nemesis) oldDisk() {
	node := n.node()
	id := node.ID()
	if node.server() == nil {
		return
	}
	old := node.CopyDisk()
	if !n.pause(n.about(15*time.Second)) || !n.c.losing.TryLock() {
		return
	}
	defer n.c.losing.Unlock()
	if !n.c.outdated(id, old) || !n.pause(time.Second) || node.isOut() || node.ID() != id || n.c.fragile() != "" {
		return
	}
	n.c.fault("old-disk", "%s", node.name)
	node.spoiled.Store(true) // a replica is rebuilt if it is to absorb a neighbour that the copy has not frozen
	copied, _ := runsOn(old) // outdated has read it
	node.PutBack(old)
	n.restart(node)
	for n.pause(time.Second) && !node.isOut() {
		if now, err := runsOn(node.files()); err == nil && now.Since > copied.tick() && !now.Doubt {
			return // it has learned that it is old, and has caught up
		}
	}
}

// runs is the progress of this node and of its peers, as a data directory records it.
type runs struct {
	Runs  []struct{ Tick int64 }
	Peers map[kv.NodeID]struct{ Tick int64 }
	Since int64
	Doubt bool
}

func (r *runs) tick() int64 { return r.Runs[len(r.Runs)-1].Tick }

func runsOn(disk *vfs.MemFS) (r runs, err error) {
	f, err := disk.Open("/var/data/runs.json")
	if err != nil {
		return r, err
	}
	data, err := io.ReadAll(f)
	return r, errors.Join(err, f.Close(), json.Unmarshal(data, &r))
}

// outdated reports whether all other members have recorded that a node got further than a copy of its disk.
func (c *Cluster) outdated(id kv.NodeID, disk *vfs.MemFS) bool {
	copied, err := runsOn(disk)
	if err != nil || len(copied.Runs) == 0 {
		return false
	}
	return !slices.ContainsFunc(c.members(), func(other *Node) bool {
		known, err := runsOn(other.files())
		return other.ID() != id && (err != nil || known.Peers[id].Tick <= copied.tick())
	})
}
