package shards

import (
	"testing"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

func TestLeasesAreSparedAfterWhatKeepsHoldersFromRenewing(t *testing.T) {
	var g leaseGrace
	for _, round := range []struct {
		what               string
		term               uint64
		second, ms, wantMs int64
	}{
		{"elected", 2, 0, 1000, 1000},
		{"a second later", 2, 1, 2000, 1000},
		{"the clock jumps", 2, 2, 60000, 60000},
		{"a second later", 2, 3, 61000, 60000},
		{"the process was paused", 2, 13, 71000, 71000},
		{"elected again", 4, 14, 72000, 72000},
	} {
		if got := g.note(round.term, time.Unix(round.second, 0), round.ms); got != round.wantMs {
			t.Errorf("%s: spared since %d, want %d", round.what, got, round.wantMs)
		}
	}
}

func TestProblemsOfKeyspaces(t *testing.T) {
	k := &kvpb.Keyspace{Name: "a", Stage: kvpb.KeyspaceStage_STAGE_OPEN, QuotaBytes: 100}
	for want, has := range map[string]*kvpb.KeyspaceStatus{
		"":                       {LiveBytes: 89, RetainedBytes: 189},
		"keyspace-near-quota":    {LiveBytes: 90, RetainedBytes: 90},
		"keyspace-history-large": {LiveBytes: 10, RetainedBytes: 111},
	} {
		if p := keyspaceProblem(kv.ServerID{}, k, has); (p == nil) != (want == "") || p != nil && p.Code != want {
			t.Errorf("%v: %v, want %q", has, p, want)
		}
	}
}
