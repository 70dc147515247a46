package selfcheck

import (
	"testing"
	"time"

	"github.com/quorate-db/quorate/kv"
)

// After a broken connection, a node is admitted only when it has accepted the run list again, and the others have been
// consulted since. That holds in a node's first run too.
func TestLostConnectionEndsAdmission(t *testing.T) {
	d := &copyDetector{isNew: true, wake: make(chan struct{}, 1), peers: map[kv.NodeID]*peerState{}}
	admitted := func() bool {
		d.admitLocked([]kv.NodeID{2, 3})
		return d.mayExchange(2)
	}
	if !admitted() {
		t.Fatal("a new node waits")
	}
	now := time.Now()
	d.peerLocked(3).consulted = now.Add(-time.Second)
	if d.connectionLost(2); admitted() {
		t.Fatal("the admission outlasts the connection")
	}
	if d.peers[2].accepted, d.peers[2].consulted = now, now; admitted() {
		t.Fatal("node 3 was not consulted")
	}
	if d.peers[3].consulted = now; !admitted() {
		t.Fatal("node 2 is not admitted again")
	}
}

// An old copy must not come to look current by restarting until its list of runs has turned over.
func TestRunsThatNoNodeHasSeenLeaveADoubt(t *testing.T) {
	for heard, doubt := range map[int64]bool{500: true, 5000: false} {
		record := runsRecord{Peers: map[kv.NodeID]run{2: {Tick: heard}}}
		for i := range int64(runsKept + 1) {
			record.begin(1000 + i*1000)
		}
		if record.Doubt != doubt {
			t.Errorf("another node was last heard at %d; doubt: %t", heard, record.Doubt)
		}
	}
}
