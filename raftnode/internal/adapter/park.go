package adapter

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/quorate-db/quorate/raftnode/internal/wire"
)

// parkedTimeout replaces the library's timeouts in an instance whose timer is parked.
const parkedTimeout = 24 * time.Hour

// followerTimer is the follower's side of a sleeping link (R19). The first beat parks the library's timer,
// and from then on the host watches LastContact. The timer stays parked through writes and changes of
// leader, until Unpark is called or the follower becomes a candidate.
type followerTimer struct {
	mu       sync.Mutex
	parked   bool
	lastBeat time.Time
	yieldTo  time.Time // see Yield
}

// HandleBeat reports whether the instance follows the beat's sender, and has committed its whole log.
// Otherwise the leader has to send the library's own messages.
func (i *Instance) HandleBeat(b wire.Beat, now time.Time) bool {
	i.timer.mu.Lock()
	defer i.timer.mu.Unlock()
	leader, _ := i.Leader()
	if i.raft.State() != raft.Follower || leader != b.From || i.Term() != b.Term || i.CommitIndex() < b.Index {
		return false
	}
	i.timer.lastBeat = now
	i.parkLocked()
	return true
}

// Yield parks the timer of a follower that has just started, so that another voter can win the first
// election. Until a leader or candidate is heard, LastContact returns until.
func (i *Instance) Yield(until time.Time) {
	i.timer.mu.Lock()
	defer i.timer.mu.Unlock()
	if i.raft.State() == raft.Follower {
		i.timer.yieldTo = until
		i.parkLocked()
	}
}

// parkCandidate makes a candidate's next round its last until Unpark.
func (i *Instance) parkCandidate() {
	i.timer.mu.Lock()
	defer i.timer.mu.Unlock()
	if i.raft.State() == raft.Candidate {
		i.parkLocked()
	}
}

func (i *Instance) parkLocked() {
	if !i.timer.parked {
		i.timer.parked = true
		i.setTimeouts(parkedTimeout, parkedTimeout)
	}
}

// LastContact returns when a follower last heard from a leader, and whether its timer is parked.
func (i *Instance) LastContact() (at time.Time, parked bool) {
	i.timer.mu.Lock()
	defer i.timer.mu.Unlock()
	if at = i.raft.LastContact(); at.IsZero() {
		at = i.timer.yieldTo
	}
	if i.timer.lastBeat.After(at) {
		at = i.timer.lastBeat
	}
	return at, i.timer.parked
}

// Unpark gives the timer back to the library. The library knows nothing of beats, so a follower that has
// heard only those stands for election at once.
func (i *Instance) Unpark() {
	i.timer.mu.Lock()
	defer i.timer.mu.Unlock()
	if i.timer.parked {
		i.timer.parked = false
		i.setTimeouts(i.transport.Heartbeat, i.transport.Election)
	}
}

func (i *Instance) setTimeouts(heartbeat, election time.Duration) {
	c := i.raft.ReloadableConfig()
	c.HeartbeatTimeout, c.ElectionTimeout = heartbeat, election
	_ = i.raft.ReloadConfig(c) // valid: neither is below what the instance was started with
}
