package diskspace

import (
	"encoding/binary"
	"maps"
	"math"
	"sync"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/peer"
	"github.com/quorate-db/quorate/store"
)

// methodSpare asks a node for its spare space, from kv.Level5 on. The response is spareFormat and the
// bytes as a big-endian number.
const methodSpare peer.Method = 118

// Spare space is the free space beyond twice the reserve. Data that is kept only for convenience gets a
// part of it, and so shrinks as the disk fills up.
const (
	spareFormat = 1

	// A node is asked at most every askEvery. It is forgotten if it has not been asked for askedValid.
	askEvery   = 2 * time.Second
	askedValid = time.Minute

	// Space that is not freed is wanted back once it exceeds 1/wasteShare of the spare space and wasteShortMin,
	// or 1/wasteShare of the data and wasteRoomyMin.
	wasteShare    = 4
	wasteShortMin = 1 << 20
	wasteRoomyMin = 32 << 20

	unlimited = math.MaxInt64
)

// spare returns the spare space at the last reading of the disk, which a Keeper repeats every announceEvery.
// It does not block.
func (r *Reserve) spare() int64 {
	s := r.last.Load()
	if s == nil || s.size == 0 {
		return unlimited
	}
	return max(s.free-2*kv.DiskReserve(s.size), 0)
}

// WantsSpace reports whether so much deleted data waits to be freed that idle views of the database
// should be closed. A view of one shard keeps the deleted data of all.
func (k *Keeper) WantsSpace() bool { return tooMuchWaste(k.data.Load(), k.reserve.spare()) }

func tooMuchWaste(u *store.Usage, spare int64) bool {
	return u.Reclaimable > max(spare/wasteShare, wasteShortMin) || u.Reclaimable > max((u.Live+u.History)/wasteShare, wasteRoomyMin)
}

// Spare returns the least spare space on this node and the nodes of members, as far as it is known. It does
// not block. Before kv.Level5, other nodes only report that their disk is full.
func (k *Keeper) Spare(members []kv.Member, level kv.Level) int64 {
	least := k.reserve.spare()
	for _, m := range members {
		if k.isFull(m.ID.Node) {
			return 0
		}
		if level >= kv.Level5 && m.ID.Node != k.others.mesh.Self() {
			least = min(least, k.others.spare(m.ID.Node))
		}
	}
	return least
}

func (k *Keeper) isFull(node kv.NodeID) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return time.Since(k.full[node]) <= announceValid
}

// otherDisks remembers the spare space of other nodes.
type otherDisks struct {
	mesh peer.Mesh

	mu    sync.Mutex
	nodes map[kv.NodeID]otherDisk
}

type otherDisk struct {
	asked time.Time
	spare int64
}

// start begins to answer the other nodes.
func (o *otherDisks) start(mesh peer.Mesh, own func() int64) {
	o.mesh, o.nodes = mesh, map[kv.NodeID]otherDisk{}
	mesh.Handle(methodSpare, func(_ kv.NodeID, _ []byte, reply func([]byte, error)) { reply(encodeSpare(own()), nil) })
}

// spare returns a node's last response, and asks again if that is due.
func (o *otherDisks) spare(node kv.NodeID) int64 {
	o.mu.Lock()
	maps.DeleteFunc(o.nodes, func(_ kv.NodeID, d otherDisk) bool { return time.Since(d.asked) > askedValid })
	d, known := o.nodes[node]
	if !known {
		d.spare = unlimited
	}
	due := time.Since(d.asked) >= askEvery
	if due {
		o.nodes[node] = otherDisk{time.Now(), d.spare}
	}
	o.mu.Unlock()
	if due {
		o.mesh.Send(node, methodSpare, nil, time.Now().Add(askEvery), func(response []byte, _ error) {
			o.mu.Lock()
			defer o.mu.Unlock()
			o.nodes[node] = otherDisk{time.Now(), decodeSpare(response)}
		})
	}
	return d.spare
}

func encodeSpare(bytes int64) []byte {
	return binary.BigEndian.AppendUint64([]byte{spareFormat}, uint64(bytes))
}

// decodeSpare returns unlimited if there is no valid response: a node that is down limits nothing.
func decodeSpare(response []byte) int64 {
	if len(response) != 9 || response[0] != spareFormat {
		return unlimited
	}
	return int64(min(binary.BigEndian.Uint64(response[1:]), unlimited))
}
