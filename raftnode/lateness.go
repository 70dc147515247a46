package raftnode

import "time"

// waitsPerMessage is about how often a message, or a write to the log, waits for a processor on its way.
const waitsPerMessage = 10

// lateness returns how much of a wait may be due to this node's own lack of CPU time. So much of it says
// nothing about other nodes, or about the disk. A process that is gone is noticed without any wait.
func (h *Host) lateness() time.Duration {
	if h.opts.Scale.Delay == nil {
		return 0
	}
	return min(waitsPerMessage*h.opts.Scale.Delay(), h.opts.Timing.Heartbeat)
}

const (
	// A node excuses silence from a lateness of Timing.Heartbeat/excuseShare on, and again after as long.
	excuseShare = 5
	// excuseFactor times its lateness is how long a leader then keeps its office beyond Timing.Lease.
	excuseFactor = 3
)

// excuseSilence postpones the timeouts of all replicas if this node is late. It returns a channel that says
// when to call it again, or nil.
func (h *Host) excuseSilence() <-chan time.Time {
	late, every := h.lateness(), h.opts.Timing.Heartbeat/excuseShare
	if late < every {
		return nil
	}
	since := time.Now().Add(-excuseFactor * late)
	for _, r := range h.sorted() {
		if inst := r.inst.Load(); inst != nil {
			inst.Excuse(since)
		}
	}
	return time.After(every)
}
