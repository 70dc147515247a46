package placement

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/metapb"
)

// grown starts one node by itself, and two that join it.
func grown(t *testing.T, w *world) {
	w.start(1, nil, 0, nil)
	w.start(2, addresses(1), 0, nil)
	w.start(3, addresses(1), 0, nil)
	eventually(t, 5*time.Minute, "grown", func() bool { return w.nodes[2].control.OKToStop(t.Context(), 1) == nil })
}

func asFirstNode(o *Options) { o.Self.Name, o.Self.PeerAddress = "n1", peerAddress(1) }

func TestAWipedFirstNodeFoundsNoCluster(t *testing.T) {
	for name, flags := range map[string]struct {
		join   []string
		expect int
	}{"no flags": {}, "its own address": {addresses(1), 1}, "an address that is gone": {addresses(1, 9), 1}} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, w *world) {
				grown(t, w)
				w.nodes[1].stop()
				n := w.start(21, flags.join, flags.expect, asFirstNode)
				time.Sleep(time.Second)
				n.control.Misdialled(w.nodes[2].cluster(), peerAddress(2))
				eventually(t, 10*time.Minute, "replaced", func() bool { return w.nodes[2].machine.State().Node(1).GetState() == metapb.NodeState_NODE_REMOVED })
				if n.cluster() != w.nodes[2].cluster() || len(w.groups) != 1 {
					t.Errorf("%d clusters", len(w.groups))
				}
			})
		})
	}
}

func TestAWipedFirstNodeWaitsForAClusterWithoutAMajority(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		grown(t, w)
		w.nodes[1].stop()
		w.nodes[3].stop()
		n := w.start(21, nil, 0, asFirstNode)
		n.control.Misdialled(w.nodes[2].cluster(), peerAddress(2))
		never(t, time.Minute, "in a cluster", func() bool { return n.cluster() != "" })
		if !n.said("has a node at this address") {
			t.Errorf("no reason given: %q", n.logs.all())
		}
	})
}

// hasProblem reports whether a node lists a problem whose code and summary contain a text.
func (n *fakeNode) hasProblem(t *testing.T, text string) bool {
	problems, err := n.control.Problems(t.Context())
	return err == nil && slices.ContainsFunc(problems, func(p kv.Problem) bool { return strings.Contains(p.Code+": "+p.Summary, text) })
}

func TestBothClustersReportASharedAddress(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		grown(t, w)
		w.nodes[1].stop()
		second := w.start(21, nil, 0, asFirstNode)
		eventually(t, time.Minute, "reported by the first", func() bool { return w.nodes[3].hasProblem(t, "second-cluster: a node of another cluster") })
		eventually(t, time.Minute, "reported by the second", func() bool {
			second.control.Misdialled(w.nodes[2].cluster(), peerAddress(2))
			return second.hasProblem(t, "second-cluster: node n1: its address also belongs")
		})
		second.stop()
		eventually(t, time.Minute, "over", func() bool { return !w.nodes[3].hasProblem(t, "second-cluster") })
	})
}

func TestEveryNodeListsTheProblemsOfAll(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		three(t, w)
		w.nodes[3].stop()
		w.start(3, addresses(1, 2, 3), 3, func(o *Options) {
			o.Condition = func() Condition {
				return Condition{Problems: []kv.Problem{{Code: "certificate-ends", Severity: kv.SeverityWarning, Summary: "node n3's certificate"}}}
			}
		})
		const want = "certificate-ends: node n3's certificate"
		for _, n := range w.nodes {
			eventually(t, time.Minute, "listed", func() bool { return n.hasProblem(t, want) })
		}
		w.nodes[1].stop()
		w.nodes[2].stop()
		if n := w.nodes[3]; !n.hasProblem(t, "meta-leaderless") || !n.hasProblem(t, want) {
			t.Error("a node that is cut off does not list its own problem")
		}
	})
}
