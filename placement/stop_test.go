package placement

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/metapb"
)

func wantStop(t *testing.T, asked *fakeNode, node kv.NodeID, code kv.Code, reason string) {
	t.Helper()
	if err := asked.control.OKToStop(t.Context(), node); kv.CodeOf(err) != code || err != nil && !strings.Contains(err.Error(), reason) {
		t.Errorf("node %d about node %d: %v; want %q with %q", asked.id, node, err, code, reason)
	}
}

func TestOKToStop(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		three(t, w)
		for _, asked := range w.nodes {
			wantStop(t, asked, 2, "", "")
		}
		w.nodes[3].stop() // the meta leader takes it for alive for some seconds
		wantStop(t, w.nodes[2], 2, kv.CodeConflict, "9 of 9 shards would have no majority (meta, 2, 3, 4, 5, 6, 7, 8, …): node n3 does not report")
		wantStop(t, w.nodes[1], 2, kv.CodeConflict, "node n3 does not report")
		wantStop(t, w.nodes[1], 3, "", "")
		w.start(3, addresses(1, 2, 3), 3, nil)
		eventually(t, time.Minute, "safe again", func() bool { return w.nodes[1].control.OKToStop(t.Context(), 2) == nil })
		w.nodes[2].stop()
		w.nodes[3].stop()
		wantStop(t, w.nodes[1], 1, kv.CodeUnavailable, "cannot tell")
	})
}

func TestTheOnlyNodeIsNotOKToStop(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		n := w.start(1, nil, 0, nil)
		eventually(t, 20*time.Second, "settled", func() bool { return w.settled(8, 1) })
		wantStop(t, n, 1, kv.CodeConflict, "at least three voters")
	})
}

func TestAVoterThatCannotServeDoesNotCount(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		three(t, w)
		leader := w.nodes[w.metaLeader()].control
		look := func() map[kv.NodeID]*metapb.NodeHealth {
			time.Sleep(2 * time.Second)
			return healthByNode(proto.CloneOf(leader.views.current(t.Context())))
		}
		for reason, spoil := range map[string]func(*metapb.NodeReport, *metapb.ReplicaReport){
			"has not caught up": func(_ *metapb.NodeReport, r *metapb.ReplicaReport) { r.CommitIndex, r.AppliedIndex = 1, 1 },
			"that has stopped":  func(_ *metapb.NodeReport, r *metapb.ReplicaReport) { r.Failure = "panic" },
			"problem log-cut-short": func(_ *metapb.NodeReport, r *metapb.ReplicaReport) {
				r.Problem = &metapb.Problem{Code: "log-cut-short"}
			},
			"has a full disk":    func(n *metapb.NodeReport, _ *metapb.ReplicaReport) { n.Disk = &metapb.DiskReport{Full: true} },
			"only through other": func(n *metapb.NodeReport, _ *metapb.ReplicaReport) { n.BrokenLinks = []uint64{1} },
		} {
			status, _ := leader.agent.meta.Status()
			check := stopCheck{node: 2, state: leader.agent.machine.State(), metaMembers: status.Members, before: look(), now: look()}
			spoil(check.now[3].Report, replicaIn(check.now[3], kv.FirstDataShard))
			if err := check.verdict(); err == nil || !strings.Contains(err.Error(), reason) {
				t.Errorf("want %q: %v", reason, err)
			}
			if check.node = 3; check.verdict() != nil {
				t.Errorf("the node that %s: %v", reason, check.verdict())
			}
		}
	})
}

func TestAVoterThatLagsDoesNotCount(t *testing.T) {
	voters := []kv.ServerID{{Node: 1, Shard: 2}, {Node: 2, Shard: 2}, {Node: 3, Shard: 2}}
	reports := func(at int64, committed, stored uint64, lagMs int64) map[kv.NodeID]*metapb.NodeHealth {
		health := func(r *metapb.ReplicaReport) *metapb.NodeHealth {
			r.Shard, r.Leader = 2, 1
			return &metapb.NodeHealth{Alive: true, LastSeenMs: at, Report: &metapb.NodeReport{Replicas: []*metapb.ReplicaReport{r}}}
		}
		return map[kv.NodeID]*metapb.NodeHealth{
			1: health(&metapb.ReplicaReport{LeaderReady: true, CommitIndex: committed, Followers: []*metapb.FollowerLag{{Node: 3, LagMs: lagMs}}}),
			3: health(&metapb.ReplicaReport{CommitIndex: stored}),
		}
	}
	for name, c := range map[string]struct {
		first, now map[kv.NodeID]*metapb.NodeHealth
		counts     bool
	}{
		"idle":                  {reports(2, 10, 10, 0), reports(2, 10, 10, 0), true},
		"distant and busy":      {reports(2, 2000, 1200, 450), reports(3, 4000, 3200, 450), true},
		"lacks a recent burst":  {reports(2, 15, 10, 500), reports(3, 15, 11, 1500), false},
		"has fallen back since": {reports(2, 10, 10, 0), reports(4, 11, 10, 2500), false},
	} {
		check := stopCheck{node: 2, before: reports(1, 10, 10, 0), first: c.first, now: c.now}
		if why := check.whyUnreliable(voters[2], voters); (why == "") != c.counts {
			t.Errorf("%s: %q", name, why)
		}
	}
}
