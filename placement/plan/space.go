package plan

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/metapb"
)

const (
	// A node is short of space when less than 1/shortShare of its disk is free beyond its reserve.
	shortShare = 4
	// noRoomAfter is how long a replica must have fallen behind on a full disk before it is replaced.
	noRoomAfter = 30 * time.Second
)

// diskView is a node's disk as this round sees it.
type diskView struct {
	free     int64 // bytes, without those reserved for replicas on their way; -1 = not known
	capacity int64 // what the node uses, and what is free
	reserve  int64 // below which it refuses writes
	// counted is the bytes of replicas that free leaves out: all that the node has or is receiving, and
	// again the whole of those on their way.
	counted int64
	leaving int64 // bytes that will be free soon: deleted data, and replicas that move away
	refuses bool  // writes that add data
}

func viewDisk(r *metapb.NodeReport) diskView {
	used, free := r.GetDiskBytes(), r.GetDiskFreeBytes()
	switch d := r.GetDisk(); {
	case d.GetSize() > 0:
		return diskView{free: free, capacity: used + free, reserve: kv.DiskReserve(d.Size), counted: heldBytes(r), leaving: d.Reclaimable, refuses: d.Full}
	case used > 0 || free > 0: // an older release
		reserve := min(kv.DiskReserveBytes, (used+free)/20)
		return diskView{free: free, capacity: used + free, reserve: reserve, refuses: free < kv.DiskReserveBytes}
	default:
		return diskView{free: -1}
	}
}

// heldBytes returns the bytes of a node's replicas, also of those that are arriving or have moved away.
func heldBytes(r *metapb.NodeReport) (sum int64) {
	for _, replica := range r.Replicas {
		if kv.ShardID(replica.Shard) != kv.MetaShard {
			sum += max(replica.Bytes, replica.Received)
		}
	}
	return sum
}

// full reports whether the node refuses writes, because its disk is full.
func (d *diskView) full() bool { return d.refuses }

// fits reports whether the disk has room for a replica of so many bytes: a tenth of the disk and
// more than the reserve have to stay free, and twice the replica's size has to be free before.
func (d *diskView) fits(bytes int64) bool {
	return d.free < 0 || d.free >= 2*bytes && d.free-bytes >= max(d.capacity/10, d.reserve+d.reserve/8)
}

// room returns how much data the disk can take, once what leaves it is gone.
func (d *diskView) room() int64 { return d.free + d.leaving - d.reserve }

// short reports whether the disk is short of space if it takes so many bytes more.
func (d *diskView) short(bytes int64) bool {
	return d.free >= 0 && d.room()-bytes < d.capacity/shortShare
}

// hasSpareRoom reports whether a node can take a replica only to even out numbers or bytes. It cannot if
// evenRoom would move the replica back.
func (d *diskView) hasSpareRoom(bytes int64, from *diskView) bool {
	return !d.short(2*bytes) || from.free >= 0 && d.room()-bytes >= from.room()
}

// evenRoom moves one replica from a node that is short of space to one that has more room even after
// the move. That evens out free space, whatever the sizes of the disks, and whatever else they hold.
func (v *clusterView) evenRoom(nodes []*nodeView) bool {
	if !slices.ContainsFunc(nodes, func(n *nodeView) bool { return n.short(0) }) {
		return false
	}
	sorted := slices.DeleteFunc(slices.Clone(nodes), func(n *nodeView) bool { return n.free < 0 })
	slices.SortStableFunc(sorted, func(x, y *nodeView) int { return cmp.Compare(x.room(), y.room()) })
	for i, from := range sorted {
		if !from.short(0) || !v.mayMove(from) {
			continue
		}
		for _, to := range slices.Backward(sorted[i+1:]) {
			if !to.target || !v.mayMove(to) || v.tries <= 0 {
				continue
			}
			// The largest that moves at most two thirds of the difference: sizes and reports are not exact.
			most := (to.room() - from.room()) * 2 / 3
			var best *shardView
			v.tries -= len(from.held)
			for _, s := range from.held {
				if s.bytes >= min(bytesLeast, from.capacity/100) && s.bytes <= most && (best == nil || s.bytes > best.bytes) && v.movable(s, from, to) {
					best = s
				}
			}
			if best != nil {
				v.begin(best, to, from, metapb.MoveReason_MOVE_BALANCE)
				return true
			}
		}
	}
	return false
}

// outgrown reports whether a replica has fallen behind on a full disk, and holds much that its shard has
// deleted since. Only removing the replica frees that space.
func (v *clusterView) outgrown(n *nodeView, s *shardView) bool {
	r := v.in.replicaReport(kv.NodeID(n.node.Id), s.id)
	p := r.GetProblem()
	return p.GetCode() == kv.ProblemNoRoom && n.alive && s.leader != nil && s.leader != n &&
		r.Bytes-s.bytes > max(r.Bytes/4, 1<<20) &&
		v.in.Health[kv.NodeID(n.node.Id)].Report.ClockMs-p.SinceMs >= noRoomAfter.Milliseconds()
}

// disks reports disks that are full, and those that soon will be.
func (f *findings) disks() {
	for _, n := range f.nodes {
		if !n.alive || n.free < 0 {
			continue
		}
		report := f.in.Health[kv.NodeID(n.node.Id)].Report
		free := report.DiskFreeBytes
		p := &metapb.Problem{Node: n.node.Id, Help: "delete keys, add a node, or enlarge the disk", Command: f.joinCommand()}
		if history := report.GetDisk().GetHistory(); history > n.reserve/4 {
			p.Help += fmt.Sprintf("; %d MiB of old versions are freed within %s, or sooner with a shorter history", history>>20, f.cfg.History)
			if time.Duration(f.cfg.History) > time.Minute {
				p.Help += "; set it back afterwards, because a backup must finish within it"
				p.Command = "quorate config set history=1m"
			}
		}
		switch {
		case n.full():
			p.Code = "disk-full"
			p.Summary = fmt.Sprintf("node %s refuses writes that add data: only %d MiB of its disk are free", n.node.Name, free>>20)
			f.add(kv.SeverityCritical, p)
		case free < n.reserve+max(n.capacity/10, n.reserve):
			p.Code = "disk-filling"
			p.Summary = fmt.Sprintf("node %s has %d MiB of its disk free; below %d MiB it refuses writes that add data", n.node.Name, free>>20, n.reserve>>20)
			f.add(kv.SeverityWarning, p)
		}
	}
}
