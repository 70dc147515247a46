package adapter

import (
	"math"
	"slices"
	"sync"

	"github.com/hashicorp/raft"
)

// The library keeps up to 128 batches of committed entries in memory for the machine, whatever their size. A follower
// that catches up stores entries faster than it applies them. So it delays its responses to large appends until it
// has applied the entries, and the leader's window bounds its memory.
const (
	// delayedBytesMin is the size of an append from which its response may be delayed.
	delayedBytesMin = 32 << 10
	// applyLagMax is how many entries a follower may have left to apply when a write waits for its response.
	applyLagMax = 16
)

// backpressure holds the responses that wait for the machine.
type backpressure struct {
	mu      sync.Mutex
	applied uint64
	waiting []delayedResponse // at most inboxMessagesMax
}

type delayedResponse struct {
	index uint64
	send  func()
}

// applyFirst returns the index that the machine should reach before the follower confirms an append.
func applyFirst(m *raft.AppendEntriesRequest) uint64 {
	if m.LeaderCommitIndex >= lastOf(m) {
		for _, entry := range slices.Backward(m.Entries) {
			if entry.Type == raft.LogCommand { // no-ops never reach the machine
				return entry.Index
			}
		}
	}
	return max(m.LeaderCommitIndex, applyLagMax) - applyLagMax
}

// after calls send when the machine has reached an index, or the instance has stopped.
func (b *backpressure) after(index uint64, send func()) {
	b.mu.Lock()
	wait := b.applied < index && len(b.waiting) < inboxMessagesMax
	if wait {
		b.waiting = append(b.waiting, delayedResponse{index, send})
	}
	b.mu.Unlock()
	if !wait {
		send()
	}
}

// advance records the machine's progress.
func (b *backpressure) advance(index uint64) {
	var due []func()
	b.mu.Lock()
	b.applied = max(b.applied, index)
	b.waiting = slices.DeleteFunc(b.waiting, func(r delayedResponse) bool {
		if r.index <= index {
			due = append(due, r.send)
		}
		return r.index <= index
	})
	b.mu.Unlock()
	for _, send := range due {
		send()
	}
}

// close sends all responses, and delays no later one.
func (b *backpressure) close() { b.advance(math.MaxUint64) }
