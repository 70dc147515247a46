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
