package peer_test

import (
	"context"
	"encoding/binary"
	"log/slog"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate-db/quorate/internal/testing/simnet"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/peer"
)

// relayNet is nodes 1 to 4 on virtual time. Each answers a request with its sender's id and the request.
type relayNet struct {
	*simnet.Network
	t      *testing.T
	nodes  map[kv.NodeID]peer.Port
	served atomic.Int32
	gone   atomic.Int32 // calls of OnUnreachable
	silent atomic.Int32 // calls of OnSilent
}

// oneOfEachClass has a method of every class.
var oneOfEachClass = []peer.Method{
	peer.MethodAppendEntries, peer.MethodSnapshotChunk, peer.MethodForwardPropose, peer.MethodTail, peer.MethodReport,
}

// withRelays runs a test. The nodes in old run a release without a Relay.
func withRelays(t *testing.T, old []kv.NodeID, test func(*relayNet)) {
	synctest.Test(t, func(t *testing.T) {
		n := &relayNet{Network: simnet.New(1), t: t, nodes: map[kv.NodeID]peer.Port{}}
		n.SetAll(simnet.Link{DelayMin: time.Millisecond, DelayMax: 3 * time.Millisecond})
		members := []kv.NodeID{1, 2, 3, 4}
		for _, id := range members {
			var port peer.Port = n.Node(id)
			if !slices.Contains(old, id) {
				relay := peer.NewRelay(port, func() []kv.NodeID { return members }, slog.New(slog.DiscardHandler))
				relay.OnSilent(func(kv.NodeID) { n.silent.Add(1) })
				port = relay
			}
			for _, m := range oneOfEachClass {
				port.Handle(m, func(from kv.NodeID, req []byte, reply func([]byte, error)) {
					n.served.Add(1)
					reply(append([]byte{byte(from)}, req...), nil)
				})
			}
			port.OnUnreachable(func(kv.NodeID) { n.gone.Add(1) })
			if err := port.Start(); err != nil {
				t.Fatal(err)
			}
			defer port.Close()
			n.nodes[id] = port
		}
		time.Sleep(2 * time.Second)
		test(n)
	})
}

func (n *relayNet) call(from, to kv.NodeID, m peer.Method, req []byte) ([]byte, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	return peer.Call(ctx, n.nodes[from], to, m, req)
}

// wantServed checks that requests of every class arrive once, from their sender.
func (n *relayNet) wantServed(from, to kv.NodeID) {
	n.t.Helper()
	for _, m := range oneOfEachClass {
		before := n.served.Load()
		resp, err := n.call(from, to, m, []byte("x"))
		if err != nil || !slices.Equal(resp, []byte{byte(from), 'x'}) || n.served.Load() != before+1 {
			n.t.Fatalf("method %d from %s to %s: %q, %v, served %d times", m, from, to, resp, err, n.served.Load()-before)
		}
	}
}

func (n *relayNet) wantBroken(at kv.NodeID, want ...kv.NodeID) {
	n.t.Helper()
	if got := n.nodes[at].(*peer.Relay).Broken(); !slices.Equal(got, want) {
		n.t.Fatalf("node %s has broken links to %v, want %v", at, got, want)
	}
}

func TestRelayAroundABrokenLink(t *testing.T) {
	withRelays(t, nil, func(n *relayNet) {
		n.CutBoth(1, 2, true)
		n.CutBoth(1, 4, true)
		began := time.Now()
		if _, err := n.call(1, 2, peer.MethodForwardPropose, nil); kv.OutcomeOf(err) != kv.OutcomeUnknown || time.Since(began) > 2*time.Second {
			n.t.Fatalf("a request on the broken link ended after %s with %v", time.Since(began), err)
		}
		n.wantServed(1, 2)
		n.wantServed(2, 1)
		time.Sleep(5 * time.Second)
		n.wantBroken(1, 2, 4)

		// Another node takes over from the one in between.
		n.CutBoth(1, 4, false)
		n.Down(3, simnet.Lost)
		time.Sleep(3 * time.Second)
		n.wantServed(1, 2)

		n.CutBoth(1, 2, false)
		time.Sleep(10 * time.Second)
		n.wantBroken(1, 2) // it may break again
		time.Sleep(10 * time.Second)
		n.wantBroken(1)
		n.wantServed(1, 2)
	})
}

func TestRelayBlamesNoLinkForANodeThatWasAway(t *testing.T) {
	withRelays(t, nil, func(n *relayNet) {
		for i := range 40 {
			n.Pause(2)
			time.Sleep(time.Duration(i) * 123 * time.Millisecond)
			n.Resume(2)
			for range 10 {
				time.Sleep(500 * time.Millisecond)
				n.wantBroken(1)
				n.wantBroken(2)
			}
		}
		n.Down(2, simnet.Killed)
		time.Sleep(5 * time.Second)
		n.wantBroken(1)
		if silent := n.nodes[1].(*peer.Relay).Silent(2); silent < 5*time.Second || n.gone.Load() == 0 {
			n.t.Fatalf("a dead node is silent for %s, and was reported %d times", silent, n.gone.Load())
		}
	})
}

func TestRelayReportsSilentNodes(t *testing.T) {
	withRelays(t, nil, func(n *relayNet) {
		n.CutBoth(1, 2, true)
		time.Sleep(10 * time.Second)
		if got := n.silent.Load(); got != 0 {
			n.t.Fatalf("a broken link made %d nodes silent", got)
		}
		// Each of the others reports the node once. It reports none of them: it is the one that is cut off.
		n.CutBoth(1, 2, false)
		time.Sleep(20 * time.Second)
		n.Isolate(4, true)
		for _, wait := range []time.Duration{2 * time.Second, time.Minute} {
			if time.Sleep(wait); n.silent.Load() != 3 {
				n.t.Fatalf("reported %d times, want 3", n.silent.Load())
			}
		}
	})
}

func TestRelayBesideOlderReleases(t *testing.T) {
	withRelays(t, []kv.NodeID{3}, func(n *relayNet) {
		n.CutBoth(1, 2, true)
		time.Sleep(10 * time.Second)
		n.wantBroken(1, 2)
		n.wantServed(1, 2)
		n.wantServed(1, 3)
		if silent := n.nodes[1].(*peer.Relay).Silent(3); silent > time.Second {
			n.t.Fatalf("the older node is silent for %s", silent)
		}
	})
}

func TestRelayRefusesBadRequests(t *testing.T) {
	header := func(format byte, from, to uint64, m peer.Method) []byte {
		b := binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64([]byte{format}, from), to)
		return binary.LittleEndian.AppendUint32(binary.LittleEndian.AppendUint16(b, uint16(m)), 1e6)
	}
	withRelays(t, nil, func(n *relayNet) {
		if _, err := n.call(1, 2, peer.MethodRelayData, header(1, 1, 3, peer.MethodForwardPropose)); err != nil {
			n.t.Fatal(err)
		}
		for name, req := range map[string][]byte{
			"empty":         nil,
			"newer format":  header(2, 1, 3, peer.MethodForwardPropose),
			"a second hop":  header(1, 4, 3, peer.MethodForwardPropose),
			"another class": header(1, 1, 3, peer.MethodAppendEntries),
			"nested":        header(1, 1, 2, peer.MethodRelayData),
			"in a circle":   header(1, 1, 1, peer.MethodForwardPropose),
		} {
			if _, err := n.call(1, 2, peer.MethodRelayData, req); kv.CodeOf(err) != kv.CodeInvalid {
				n.t.Errorf("%s: %v", name, err)
			}
		}
	})
}
