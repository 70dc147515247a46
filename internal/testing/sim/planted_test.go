//go:build planted

package sim

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/quorate-db/quorate/kv/planted"
)

// A fault must be found within this many seeds. Most are found with the first.
const campaignSeedsMax, scenarioSeedsMax = 100, 10

// finding says where a planted fault shows, and how.
type finding struct {
	scenario string // "" for TestPlantedCampaign
	check    string // matches the violation that must be reported
}

const (
	notLinearizable = `C1: (the history of \S+ is not linearizable|what was seen)`
	twoLeaders      = `C3: shard \d+ has two leaders`
	statesDiffer    = `C4: .* the states of .* differ`
	doneAgain       = `C9: request .* done again`
)

// None of the checks is the end of a wait, except that for a hanging disk, whose fault is the wait.
var findings = map[planted.Fault]finding{
	planted.HeartbeatFastPath:      {"two-candidates-and-a-slow-disk", twoLeaders},
	planted.VerifyLeaderReads:      {"", `C2: .* an answer comes from a state older`},
	planted.ReadWithoutQuorum:      {"read-at-a-replaced-leader", `the replaced leader has read "before"`},
	planted.LocalReads:             {"", `C2: .* an answer comes from a state older`},
	planted.AckBeforeSync:          {"", `C8: start .* it can be read up to byte`},
	planted.VoteForgotten:          {"power-cut-between-two-candidates", twoLeaders},
	planted.CutBeforeFlush:         {"", `C8: a replica was rebuilt .* its state is lost`},
	planted.AppliedApart:           {"", statesDiffer},
	planted.ImageWithoutRequests:   {"request-id-over-install-and-failover", `C9: the request again: .* number:2`},
	planted.ImageWithoutTombstones: {"", statesDiffer},
	planted.NoDeduplication:        {"", doneAgain},
	planted.VersionsByClock:        {"", `C2: .* a write has a smaller version`},
	planted.ForgottenCondition:     {"", notLinearizable},
	planted.NewIDPerAttempt:        {"", notLinearizable},
	planted.UnknownAsNotApplied:    {"", notLinearizable},
	planted.LostAsNotApplied:       {"", notLinearizable},
	planted.StaleByHeartbeat:       {"", `C6: a stale read is older than its bound`},
	planted.StallIgnored:           {"leader-with-hanging-disk", `no write for \S+ after the leader's disk began to hang`},
	planted.SplitWithoutRequests:   {"request-ids-over-split-and-merge", doneAgain},
	planted.ChildFromZero:          {"replica-comes-after-a-split", `the child's state is at index`},
	planted.RemovedNodeReturns:     {"removed-node-comes-back", `n\d was removed, and is a member again`},
	planted.ZonesIgnored:           {"four-nodes-in-three-zones", `C10: shard \d+ lies in 2 of 3 zones`},
	planted.RetiredVotes:           {"retired-replica-is-asked-for-its-vote", twoLeaders},
	planted.InitialFromZero:        {"replica-comes-after-a-split", statesDiffer},
	planted.ChildBeforeFlush:       {"power-cut-after-a-split", `C8: a power cut has damaged a replica`},
	planted.AbsorbUnfrozen:         {"merge-with-a-member-cut-off", `C8: a replica was rebuilt .* is to be absorbed`},
	planted.FrozenAnswers:          {"merges-under-load", notLinearizable},
	planted.RetryWithoutFence:      {"", `C12: \S+ was written at`},
	planted.SuccessorFollowsOn:     {"shard-recovered-from-a-minority", `a watch goes on over the loss`},
	planted.SuccessorWithoutRest:   {"shard-recovered-from-a-minority", `n\d has after`},
	planted.RevisionForNothing:     {"keyspace-under-faults", `K2: revision \d+ follows`},
	planted.RevokeLeavesKeys:       {"keyspace-under-faults", `K5: (a key outlives its lease|.* is left without its lease)`},
	planted.LeasesNotSpared:        {"lease-over-an-election-and-an-outage", `K5: the lease has not survived`},
	planted.RevisionsFollowOn:      {"keyspace-recovered-from-a-minority", `K6: a write after the recovery has revision`},
}

// TestPlantedCampaign is the campaign in which TestPlanted looks for faults. Without one, it must
// report nothing.
func TestPlantedCampaign(t *testing.T) {
	simulate(t, 3, func(t trial) {
		t.campaign(Config{Seed: t.seed, Ops: 3000, Nodes: 3, Shards: 2, Groups: 2, FaultEvery: time.Second})
	})
}

// TestPlanted plants one fault in each process, and the named check must find it. Other failures do
// not count.
func TestPlanted(t *testing.T) {
	t.Parallel()
	for _, fault := range planted.All() {
		t.Run(fault.String(), func(t *testing.T) {
			t.Parallel()
			want, test, seeds, trace := findings[fault], "TestPlantedCampaign", campaignSeedsMax, tracePath(t)
			if want.check == "" {
				t.Fatal("findings names no check for this fault")
			}
			if want.scenario != "" {
				test, seeds = "TestScenarios/"+want.scenario, scenarioSeedsMax
			}
			violation := regexp.MustCompile(`(?m)^\s+- ` + want.check + `.*`)
			for seed := 1; seed <= seeds; seed++ {
				output, _ := child(t, test, seed, trace, "QUORATE_PLANTED="+fault.String()) // it fails if it finds anything
				if found := violation.FindString(output); found != "" {
					t.Logf("seed %d: %.200s", seed, strings.TrimSpace(found))
					return
				}
			}
			t.Errorf("no violation matches %q in %d runs; see: make replay TEST=%s SEED=1 QUORATE_PLANTED=%s", want.check, seeds, test, fault)
		})
	}
}
