package peer

import (
	"sync/atomic"
	"testing"

	"github.com/quorate-db/quorate/kv"
)

// Both ends learn of a broken connection before the next one carries a request.
func TestLostPrecedesTheNextConnection(t *testing.T) {
	var n Loopback
	var lost [3]atomic.Int32
	count := func(o *Options) { o.Hooks.Lost = func(peer kv.NodeID) { lost[peer].Add(1) } }
	a, _ := n.started(t, 1, count), n.started(t, 2, count)
	answered := func() bool { return await(t, "answer", ask(a, 2, MethodTerms, nil, patience)).err == nil }
	eventually(t, "the first answer", answered)
	if lost[1].Load()+lost[2].Load() > 0 {
		t.Fatal("a first connection counts as lost")
	}
	for _, c := range a.outs.all(nil) {
		_ = c.wire.conn.Close()
	}
	eventually(t, "the next answer", answered)
	if lost[2].Load() == 0 {
		t.Error("the dialler has not noticed")
	}
	eventually(t, "the listener to notice", func() bool { return lost[1].Load() > 0 })
}
