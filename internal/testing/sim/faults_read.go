package sim

import (
	"math/rand/v2"
	"sync"
	"syscall"

	"github.com/quorate-db/quorate/internal/testing/faultfs"
)

// reads chooses the operations that only read from the disk.
var reads = faultfs.Kinds(faultfs.OpOpen, faultfs.OpOpenDir, faultfs.OpList, faultfs.OpStat,
	faultfs.OpRead, faultfs.OpReadAt, faultfs.OpFileStat)

// hiccupOdds is how rarely a read of a healthy disk fails.
const hiccupOdds = 16

// readErrors are the read errors of a machine. They outlast its processes.
type readErrors struct {
	mu     sync.Mutex
	rng    *rand.Rand
	odds   int                 // one of so many reads fails, and then succeeds when it is repeated
	failed map[faultfs.Op]bool // those that have not been repeated yet
	outage faultfs.Match       // chooses the operations that keep failing; may be nil
}

func newReadErrors(rng *rand.Rand) *readErrors {
	return &readErrors{rng: rng, odds: hiccupOdds, failed: map[faultfs.Op]bool{}}
}

// Before implements faultfs.Injector.
func (e *readErrors) Before(op faultfs.Op) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	switch {
	case e.outage != nil && e.outage(op):
		return syscall.EIO
	case !reads(op):
	case e.failed[op]:
		delete(e.failed, op)
	case e.rng.IntN(e.odds) == 0:
		e.failed[op] = true
		return syscall.EIO
	}
	return nil
}

// FailEveryReadOnce makes each read of the machine fail before it succeeds.
func (n *Node) FailEveryReadOnce() {
	n.reads.mu.Lock()
	defer n.reads.mu.Unlock()
	n.reads.odds = 1
}

// FailReads makes the chosen reads fail until it is called with nil. From then on, repairs on this
// machine are expected.
func (n *Node) FailReads(match faultfs.Match) {
	n.spoiled.Store(true)
	if match != nil {
		match = match.And(reads)
	}
	n.failWith(match)
}

// failWith makes the chosen operations fail until it is called with nil.
func (n *Node) failWith(match faultfs.Match) {
	n.reads.mu.Lock()
	defer n.reads.mu.Unlock()
	n.reads.outage = match
}
