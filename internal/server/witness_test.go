package server

import (
	"testing"
	"time"

	"github.com/quorate-db/quorate/kv"
)

// After a broken connection, a node is admitted only when it has vouched again, and the others have been
// consulted since. That holds in a node's first run too.
func TestLostConnectionEndsAVouch(t *testing.T) {
	w := &witness{isNew: true, wake: make(chan struct{}, 1), peers: map[kv.NodeID]*acquaintance{}}
	admitted := func() bool {
		w.admitLocked([]kv.NodeID{2, 3})
		return w.vouched(2)
	}
	if !admitted() {
		t.Fatal("a new node waits")
	}
	now := time.Now()
	w.peerLocked(3).consulted = now.Add(-time.Second)
	if w.lost(2); admitted() {
		t.Fatal("the vouch outlasts the connection")
	}
	if w.peers[2].vouched, w.peers[2].consulted = now, now; admitted() {
		t.Fatal("node 3 was not consulted")
	}
	if w.peers[3].consulted = now; !admitted() {
		t.Fatal("node 2 is not admitted again")
	}
}

// An old copy must not come to look current by restarting until its list of runs has turned over.
func TestRunsThatNoNodeHasSeenLeaveADoubt(t *testing.T) {
	for heard, doubt := range map[int64]bool{500: true, 5000: false} {
		record := lineageRecord{Peers: map[kv.NodeID]run{2: {Tick: heard}}}
		for i := range int64(runsKept + 1) {
			record.begin(1000 + i*1000)
		}
		if record.Doubt != doubt {
			t.Errorf("another node was last heard at %d; doubt: %t", heard, record.Doubt)
		}
	}
}
