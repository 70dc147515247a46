package raftnode

import (
	"slices"
	"sync"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/internal/adapter"
	"github.com/quorate-db/quorate/raftnode/internal/wire"
	"github.com/quorate-db/quorate/raftnode/peer"
)

// Every write of a shard waits for its leader's disk (protocols.md rule 23: a leader's copy counts
// when it is on disk). So a node whose disk is far slower than the others' hands its leaders over (R13).
// If all disks are slow, no node does.
const (
	// A disk is suspect when log writes of at least slowWrite each have taken slowFor together, without
	// a faster one in between. It is slow if most other nodes are also slowFactor times as fast.
	slowWrite  = 100 * time.Millisecond
	slowFor    = time.Second
	slowFactor = 5
	// writeRecent is how long a write shows the speed of its disk, and how long a verdict holds.
	writeRecent = 5 * time.Second
	// diskCheckEvery is how often a host judges its disk.
	diskCheckEvery = 500 * time.Millisecond
)

// diskSpeed measures the writes to all Raft logs of a node. The zero value is ready.
type diskSpeed struct {
	mu      sync.Mutex
	running []time.Time   // when the writes under way began, in order
	took    time.Duration // of the latest write
	ended   time.Time     // of the latest write
	streak  time.Duration // time spent in slow writes since the last fast one

	slow      time.Duration // the duration of a write at the latest verdict
	slowUntil time.Time
}

// begin records the start of a write. The caller passes the result to end.
func (d *diskSpeed) begin() time.Time {
	d.mu.Lock()
	defer d.mu.Unlock()
	now := time.Now()
	d.running = append(d.running, now)
	return now
}

func (d *diskSpeed) end(began time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	now := time.Now()
	at := slices.IndexFunc(d.running, began.Equal)
	d.running = slices.Delete(d.running, at, at+1)
	if d.took = now.Sub(began); d.took < slowWrite || began.Sub(d.ended) > writeRecent {
		d.streak = 0
	}
	if d.took >= slowWrite {
		d.streak += min(d.took, now.Sub(d.ended)) // concurrent writes count once
	}
	d.ended = now
}

// latency returns how long a write takes at present, 0 if that is not known.
func (d *diskSpeed) latency() (took time.Duration, suspect bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	now := time.Now()
	if now.Sub(d.ended) < writeRecent {
		took, suspect = max(d.took, time.Microsecond), d.streak >= slowFor
	}
	if len(d.running) > 0 {
		age := now.Sub(d.running[0])
		if took > 0 || age >= slowWrite {
			took = max(took, age)
		}
		suspect = suspect || age >= slowFor
	}
	return took, suspect
}

// forget drops what was measured while the process was suspended.
func (d *diskSpeed) forget() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.took, d.streak, d.ended = 0, 0, time.Now()
}

// SlowDisk returns how long a write to a Raft log takes if that is far longer than on other nodes, or
// has passed its deadline. Otherwise it returns 0.
func (h *Host) SlowDisk() time.Duration {
	d := &h.disk
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.slow > 0 && !time.Now().Before(d.slowUntil) {
		d.slow = 0
	}
	return d.slow
}

// DiskHangs reports whether a write to a Raft log has passed its deadline and not returned.
func (h *Host) DiskHangs() bool {
	h.disk.mu.Lock()
	defer h.disk.mu.Unlock()
	return len(h.disk.running) > 0 && time.Since(h.disk.running[0]) >= h.opts.Timing.WriteDeadline
}

// watchDisk judges the disk and the leaders until the host closes. It has its own goroutine, because the
// host's other chores wait for the disk.
func (h *Host) watchDisk() {
	timer := time.NewTimer(diskCheckEvery)
	defer timer.Stop()
	var busy map[*Replica]*standstill
	for {
		asleep := time.Now()
		select {
		case <-timer.C:
		case <-h.ctx.Done():
			return
		}
		if time.Since(asleep) > diskCheckEvery+slowFor/2 {
			h.disk.forget()
			busy = nil
		} else if _, suspect := h.disk.latency(); suspect {
			h.judgeDisk()
		}
		busy = h.checkLeaders(busy)
		timer.Reset(adapter.UntilTick(time.Now(), diskCheckEvery))
	}
}

// voterAnswer is what another voter of a replica's shard has answered.
type voterAnswer struct {
	id kv.ServerID
	probeResult
}

// judgeDisk compares a suspect disk with those of the nodes that share shards with this one.
func (h *Host) judgeDisk() {
	answers := h.askOtherVoters(h.Replicas())
	own, suspect := h.disk.latency()
	fast := func(a voterAnswer) bool {
		return a.known && a.disk > 0 && a.disk*slowFactor <= own-h.lateness(a.id.Node)
	}
	nodes := map[kv.NodeID]bool{}
	for _, voters := range answers {
		for _, a := range voters {
			if a.known && a.disk > 0 {
				nodes[a.id.Node] = fast(a)
			}
		}
	}
	lead := 0
	for _, faster := range nodes {
		if faster {
			lead++
		} else {
			lead--
		}
	}
	if !suspect || lead <= 0 && !h.DiskHangs() {
		return
	}
	if h.SlowDisk() == 0 {
		h.log.Warn("the disk is slow; other nodes take over", "write", own.Round(time.Millisecond))
	}
	h.disk.mu.Lock()
	h.disk.slow, h.disk.slowUntil = own, time.Now().Add(writeRecent)
	h.disk.mu.Unlock()
	for r, others := range answers {
		r.yield(slices.DeleteFunc(others, func(a voterAnswer) bool { return !fast(a) }), voters(r.members())/2+1)
	}
}

// askOtherVoters returns the answers of the other voters of each replica's shard.
func (h *Host) askOtherVoters(replicas []*Replica) map[*Replica][]voterAnswer {
	answers := map[*Replica][]voterAnswer{}
	var wg sync.WaitGroup
	for _, r := range replicas {
		others := slices.DeleteFunc(slices.Clone(r.members()), func(m kv.Member) bool { return !m.Voter || m.ID == r.id })
		list := make([]voterAnswer, len(others))
		answers[r] = list
		wg.Add(len(others))
		for i, m := range others {
			h.prober.ask(m.ID, func(a probeResult) {
				list[i] = voterAnswer{m.ID, a}
				wg.Done()
			})
		}
	}
	wg.Wait() // every question has a deadline
	return answers
}

// yield asks the most advanced of some voters to start an election, if this replica leads and there are at
// least so many. Unlike Transfer, it does not need Raft's main loop, which waits for the disk.
func (r *Replica) yield(fast []voterAnswer, least int) {
	_, term, leads := r.leading()
	if !leads {
		return
	}
	if slices.ContainsFunc(fast, func(a voterAnswer) bool { return a.term > term }) {
		r.stepAside(term)
		return
	}
	fast = slices.DeleteFunc(fast, func(a voterAnswer) bool { return a.term != term })
	// A second request could go to another voter, and the two would split the votes.
	if len(fast) < least || time.Since(r.sideline.asked) < r.host.opts.Timing.Election {
		return
	}
	r.sideline.asked = time.Now()
	best := fast[uint64(r.id.Shard)%uint64(len(fast))] // spreads the shards among equals
	for _, a := range fast {
		if a.last > best.last {
			best = a
		}
	}
	req := wire.Envelope{From: r.id, To: best.id}.Append(nil)
	r.host.opts.Mesh.Send(best.id.Node, peer.MethodTimeoutNow, req, time.Now().Add(r.host.opts.Timing.Election), func(_ []byte, err error) {
		if err == nil {
			r.stepAside(term)
		}
	})
}
