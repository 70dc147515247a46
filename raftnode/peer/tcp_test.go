package peer_test

import (
	"testing"
	"time"

	"github.com/quorate-db/quorate/internal/testing/simnet/meshtest"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/peer"
)

type tcpNet struct{ peer.Loopback }

// Endpoint allows a minute to connect instead of two seconds. Under the race detector, clearing
// the memory of the largest payloads can stop a process for that long.
func (n *tcpNet) Endpoint(t testing.TB, id kv.NodeID) meshtest.Endpoint {
	return n.TCP(t, id, func(o *peer.Options) { o.Timing.Dial = time.Minute })
}

func TestConformance(t *testing.T) {
	for name, test := range meshtest.Cases() {
		t.Run(name, func(t *testing.T) { test(t, &tcpNet{}) })
	}
}
