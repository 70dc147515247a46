package raftnode

import (
	"sync/atomic"
	"time"

	"github.com/quorate-db/quorate/internal/timing"
)

// workload measures what a replica's proposals wait for. A proposal waits for the entries before it as
// well as for its own, so it is charged with all that the replica did meanwhile.
type workload struct {
	syncing, applying timing.Busy
	distance          atomic.Int64              // the round trip to a majority, 0 if that is nearby
	applyBegan        atomic.Pointer[time.Time] // nil unless the machine is applying entries
}

// proposalWait is the wait of one proposal.
type proposalWait struct {
	load            *workload
	timeline        *timing.Timeline
	began           time.Duration
	synced, applied time.Duration // the totals at began
	ready           bool          // the leader had begun its term
}

// begin starts to measure a wait for a timeline.
func (l *workload) begin(t *timing.Timeline, ready bool) proposalWait {
	now := timing.Now()
	return proposalWait{load: l, timeline: t, began: now, synced: l.syncing.Total(now), applied: l.applying.Total(now), ready: ready}
}

// end books the wait. Its parts overlap, so each gets what the ones before it have left.
func (w *proposalWait) end() {
	now := timing.Now()
	var parts timing.Phases
	left := now - w.began
	book := func(p timing.Phase, d time.Duration) {
		parts[p] = max(min(d, left), 0)
		left -= parts[p]
	}
	book(timing.Distance, time.Duration(w.load.distance.Load()))
	book(timing.Sync, w.load.syncing.Total(now)-w.synced)
	book(timing.Apply, w.load.applying.Total(now)-w.applied)
	rest := timing.Replicate
	if !w.ready {
		rest = timing.Leader
	}
	w.timeline.Split(now, &parts, rest)
}
