//go:build planted

package sim

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorate-db/quorate/kv/planted"
)

// plantedRunsMax bounds the runs in which a fault must be found. Nearly all are found in the first
// one; the limit is high so that no fault is missed by chance.
const plantedRunsMax = 50

func plantedConfig(seed uint64) Config {
	return Config{Seed: seed, Ops: 6000, Nodes: 3, Shards: 2, Groups: 2, FaultEvery: time.Second, CheckWithin: 10 * time.Second}
}

// directed names the scenarios for faults that campaigns rarely trigger.
var directed = map[planted.Fault]string{
	planted.HeartbeatFastPath:    "two-candidates-and-a-slow-disk",
	planted.StallIgnored:         "leader-with-hanging-disk",
	planted.ReadWithoutQuorum:    "read-at-a-replaced-leader",
	planted.VoteForgotten:        "power-cut-between-two-candidates",
	planted.RetiredVotes:         "retired-replica-is-asked-for-its-vote",
	planted.ImageWithoutRequests: "request-id-over-install-and-failover",
	planted.InitialFromZero:      "replica-comes-after-a-split",
	planted.ChildFromZero:        "replica-comes-after-a-split",
	planted.SplitWithoutRequests: "request-ids-over-split-and-merge",
	planted.ChildBeforeFlush:     "power-cut-after-a-split",
	planted.AbsorbUnfrozen:       "merge-with-a-member-cut-off",
	planted.FrozenAnswers:        "merges-under-load",
	planted.RemovedNodeReturns:   "removed-node-comes-back",
	planted.ZonesIgnored:         "four-nodes-in-three-zones",
	planted.RevisionForNothing:   "keyspace-under-faults",
	planted.RevokeLeavesKeys:     "keyspace-under-faults",
	planted.LeasesNotSpared:      "lease-over-an-election-and-an-outage",
	planted.RevisionsFollowOn:    "keyspace-recovered-from-a-minority",
	planted.SuccessorFollowsOn:   "shard-recovered-from-a-minority",
	planted.SuccessorWithoutRest: "shard-recovered-from-a-minority",
}

// TestPlanted plants one fault at a time, and each must be found. Before that, runs without a
// planted fault must report nothing.
func TestPlanted(t *testing.T) {
	for seed := range uint64(3) { // TestCampaign does more
		if first := firstProblem(t, seed+1); first != "" {
			t.Fatalf("seed %d: without any fault: %s", seed+1, first)
		}
	}
	for _, fault := range planted.All() {
		t.Run(fault.String(), func(t *testing.T) {
			planted.Plant(fault)
			defer planted.Plant(planted.None)
			find := func(run uint64) string { return firstProblem(t, run) }
			if i := slices.IndexFunc(scenarios, func(s scenario) bool { return s.name == directed[fault] }); i >= 0 {
				find = func(uint64) string { return strings.Join(playIn(t, scenarios[i]), "\n") }
			}
			for run := uint64(1); run <= plantedRunsMax; run++ {
				if first := find(run); first != "" {
					t.Logf("found in run %d: %s", run, headline(first))
					return
				}
			}
			t.Errorf("not found in %d runs", plantedRunsMax)
		})
	}
}

// firstProblem runs a campaign and returns the first violation, "" for none.
func firstProblem(t *testing.T, seed uint64) string {
	t.Helper()
	var result *Result
	inBubble(t, func() { result = Run(logged(plantedConfig(seed))) })
	if result == nil {
		return "the run did not come to its end"
	}
	wrong := result.quickCheck()
	if len(wrong) == 0 {
		wrong = checkGroups(result.records, result.Config)
	}
	if len(wrong) == 0 {
		return ""
	}
	return wrong[0]
}

func headline(problem string) string {
	first, _, _ := strings.Cut(problem, "\n")
	return first
}
