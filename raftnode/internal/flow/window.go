// Package flow sends log entries and snapshots as fast as a link carries them, and no faster.
//
// The Raft messages of all shards share one connection to each peer. If a leader wrote its whole backlog to that
// connection, heartbeats would wait behind it for as long as the link needs, and no fixed timeout would suit both
// fast and slow links. So the bytes in flight are limited to a Window, which keeps the queue on the link short.
// Every message then arrives within about a round trip, and a timeout means that there is no progress.
//
// No guarantee depends on this package. It only decides when bytes leave.
package flow

import "time"

const (
	windowMin   = 32 << 10
	windowFirst = 128 << 10
	windowMax   = 32 << 20
	// growthMax bounds a window by a multiple of what was really in flight.
	growthMax = 4
	// windowKept is how long a window above windowFirst lasts without use. The link may have become slower.
	windowKept = 2 * time.Second
)

// Window estimates how many bytes may be in flight on a link, from the delay of acknowledgements, as TCP Vegas
// does. The zero value is ready. It is not safe for concurrent use.
type Window struct {
	bytes int
	used  time.Time // when a sample last supported half of bytes
	short time.Time // when the queue was last within its target
}

// Sample describes one acknowledgement.
type Sample struct {
	InFlight  int           // bytes, when the acknowledged message left
	Took      time.Duration // from then on
	RoundTrip time.Duration // of the idle link
	Target    time.Duration // how long messages may wait in the link's queue
}

// Bytes returns the size of the window.
func (w *Window) Bytes() int {
	if w.bytes == 0 || w.bytes > windowFirst && time.Since(w.used) > windowKept {
		w.bytes = windowFirst
	}
	return w.bytes
}

// Add adjusts the window to a sample.
func (w *Window) Add(s Sample) {
	queued := max(s.Took-s.RoundTrip, time.Microsecond)
	// The link carries at least InFlight bytes in Took, so this factor never overshoots the target.
	safe := float64(s.RoundTrip+s.Target) / float64(s.RoundTrip+queued)
	// On a distant link that factor is small, so the window grows faster while there is hardly a queue.
	eager := float64(s.Target/2) / float64(queued)
	fits := int(float64(s.InFlight) * min(max(safe, eager), growthMax))

	current := w.Bytes()
	if fits >= current/2 {
		w.used = time.Now()
	}
	if queued <= s.Target {
		w.bytes, w.short = min(max(current, fits), windowMax), time.Now()
	} else if time.Since(w.short) >= s.RoundTrip { // a queue that empties in each round trip comes from bursts
		w.bytes = max(min(current, fits), current/2, windowMin)
	}
}

// Lost shrinks the window after an acknowledgement has not arrived.
func (w *Window) Lost() { w.bytes = max(min(w.Bytes()/2, windowFirst), windowMin) }

// MessageBytes returns the size of messages that keep the window full, up to limit.
func (w *Window) MessageBytes(limit int) int { return min(max(w.Bytes()/8, windowMin/4), limit) }
