package raftnode

import (
	"encoding/binary"
	"slices"
	"sync"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/internal/wire"
	"github.com/quorate-db/quorate/raftnode/peer"
)

const (
	// clockInterval is how often a node asks the others for their clocks, and
	// clockValid how long an answer counts.
	clockInterval = time.Second
	clockValid    = 10 * time.Second
	// A shard's time that is ahead of the clocks loses one part in paceLoss, so that they meet again.
	paceLoss = 100
)

// clocks holds what the other nodes' clocks showed (R8).
type clocks struct {
	mu      sync.Mutex
	samples map[kv.NodeID]clockSample
}

// clockSample is the reading of a node's clock at a moment of our monotonic clock, so that a
// jump of our own wall clock does not change it.
type clockSample struct {
	ms int64
	at time.Time
}

func (c *clocks) learn(node kv.NodeID, ms int64, sent, received time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	// The answer was written somewhere in between; take the middle.
	c.samples[node] = clockSample{ms: ms, at: sent.Add(received.Sub(sent) / 2)}
}

// append adds the current readings of the given members' clocks, without our own, to readings.
func (c *clocks) append(readings []int64, self kv.NodeID, members []kv.Member, now time.Time) []int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, m := range members {
		s, ok := c.samples[m.ID.Node]
		age := now.Sub(s.at)
		if ok && m.Voter && m.ID.Node != self && age < clockValid {
			readings = append(readings, s.ms+age.Milliseconds())
		}
	}
	return readings
}

// boundedMs returns own, but at most limit away from the median of all readings, of which own
// is one. For an even number, the lower middle one is the median. The bound applies in both
// directions: otherwise, after a slow leader had held back a shard's time, it would jump under
// the next leader, and everything that is minutes old would expire and be forgotten at once.
func boundedMs(own, limit int64, readings []int64) int64 {
	slices.Sort(readings)
	median := readings[(len(readings)-1)/2]
	return min(max(own, median-limit), median+limit)
}

// pace lets a shard's time run on while it is ahead of the clocks (R8). If it waited for them, no
// key would expire meanwhile. Each replica counts from when it saw the time in its state, so it is
// never ahead of the leader that wrote it.
type pace struct {
	mu sync.Mutex
	ms int64
	at time.Time // monotonic
}

// follow returns the time that has run on from the latest applied one.
func (p *pace) follow(appliedMs int64, now time.Time) int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ms > 0 {
		passed := max(now.Sub(p.at), 0)
		if ms := p.ms + (passed - passed/paceLoss).Milliseconds(); ms >= appliedMs {
			return ms
		}
	}
	p.ms, p.at = appliedMs, now
	return appliedMs
}

// NowMs is the wall clock as this replica's shard may see it, in milliseconds
// since the Unix epoch (R8). Until the clocks of a majority are known, as right after a
// start, the shard's time does not advance.
func (r *Replica) NowMs() int64 {
	ms, _ := r.now()
	return ms
}

// now is NowMs, and reports whether the clocks of a majority are known.
func (r *Replica) now() (ms int64, known bool) {
	if ms, known = r.clockMs(); known {
		ms = max(ms, r.pace.follow(r.machine.Applied().NowMs, time.Now()))
	}
	return ms, known
}

// Ahead returns how far the shard's time or its versions are ahead of its voters' clocks. It returns
// zero while those are not known.
func (r *Replica) Ahead() time.Duration {
	clock, known := r.clockMs()
	if !known {
		return 0
	}
	return time.Duration(max(r.NowMs(), r.machine.Applied().LastVersion.Millis(), clock)-clock) * time.Millisecond
}

// clockMs returns this node's clock, bounded by those of the shard's voters.
func (r *Replica) clockMs() (ms int64, known bool) {
	own := r.host.opts.Now().UnixMilli()
	members := r.members()
	var buf [8]int64
	readings := r.host.clocks.append(append(buf[:0], own), r.id.Node, members, time.Now())
	if known = len(readings) > voters(members)/2; !known {
		if last := r.machine.Applied().NowMs; last > 0 {
			return min(own, last), false
		}
	}
	return boundedMs(own, r.host.opts.Timing.ClockLimit.Milliseconds(), readings), known
}

// ClocksShow reports whether the clocks of most other nodes show about the time t now.
func (h *Host) ClocksShow(t time.Time) bool {
	h.clocks.mu.Lock()
	defer h.clocks.mu.Unlock()
	all, near := 0, 0
	for _, s := range h.clocks.samples {
		if age := time.Since(s.at); age < clockValid {
			all++
			if t.Sub(time.UnixMilli(s.ms).Add(age)).Abs() <= h.opts.Timing.ClockLimit {
				near++
			}
		}
	}
	return near > all/2
}

// askClocks asks the nodes that have other replicas of the same shards.
func (h *Host) askClocks(replicas ...*Replica) {
	nodes := map[kv.NodeID]bool{}
	for _, r := range replicas {
		r.pace.follow(r.machine.Applied().NowMs, time.Now()) // a follower has to know it when it begins to lead
		for _, m := range r.members() {
			nodes[m.ID.Node] = m.ID.Node != h.opts.Node
		}
	}
	for node, other := range nodes {
		if !other {
			continue
		}
		sent := time.Now()
		h.opts.Mesh.Send(node, peer.MethodClock, []byte{wire.Format}, sent.Add(clockInterval), func(resp []byte, err error) {
			in := wire.NewReader(resp)
			in.Format()
			ms := int64(in.Fixed64())
			if err == nil && !in.Failed {
				h.clocks.learn(node, ms, sent, time.Now())
			}
		})
	}
}

func (h *Host) handleClock(_ kv.NodeID, _ []byte, reply func([]byte, error)) {
	reply(binary.LittleEndian.AppendUint64([]byte{wire.Format}, uint64(h.opts.Now().UnixMilli())), nil)
}

// Time is NowMs, and reports whether the time advances. It stands still while the clocks of a
// majority are not known.
func (r *Replica) Time() (ms int64, advances bool) { return r.now() }
