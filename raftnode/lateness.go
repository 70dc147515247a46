package raftnode

import (
	"time"

	"github.com/quorate-db/quorate/internal/timing"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/internal/adapter"
)

const (
	// latenessMax is the greatest lateness, in units of Timing.Heartbeat.
	latenessMax = 3
)

// lateness returns how much of a wait for a node may be due to a lack of CPU time, there or here. So much of it
// does not show that the node has failed. A process that is gone is noticed without any wait. Node 0 stands for any.
func (h *Host) lateness(node kv.NodeID) time.Duration {
	if h.opts.Scale.Delay == nil {
		return 0
	}
	return min(timing.WaitsPerMessage*h.opts.Scale.Delay(node), latenessMax*h.opts.Timing.Heartbeat)
}

// excuseFactor times the lateness is how long a leader keeps its office beyond Timing.Lease while silence is excused.
const excuseFactor = 3

// excuseSilence postpones the timeouts of all replicas if any node is late. It returns a channel that says
// when to call it again, or nil.
func (h *Host) excuseSilence() <-chan time.Time {
	late, every := h.lateness(0), h.opts.Timing.Heartbeat/adapter.ExcuseShare
	until := time.Now()
	if h.lateness(h.opts.Node) < every {
		// The beats of thousands of idle shards delay pings too. A node that has time itself waits for a
		// clearer sign, and until a response is overdue.
		if late < h.opts.Timing.Heartbeat {
			return nil
		}
		until = until.Add(-h.opts.Timing.Heartbeat * 13 / 20)
	}
	// A leader waits at least as long as its followers do.
	since := time.Now().Add(-min(excuseFactor*late, (latenessMax+1)*h.opts.Timing.Heartbeat))
	for _, r := range h.sorted() {
		if inst := r.inst.Load(); inst != nil {
			inst.Excuse(since, until)
		}
	}
	return time.After(every)
}
