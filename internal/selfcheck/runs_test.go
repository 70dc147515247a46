package selfcheck

import (
	"testing"
	"time"
)

// A node that has run for a while no longer counts as restarting, even if its clock was set back.
func TestRestartingEndsWhateverTheClockShows(t *testing.T) {
	const aheadMs, nowMs = 9_000_000, 1_000_000
	var record runsRecord
	for i := range int64(restartsMin + 1) {
		record.begin(aheadMs + i*1000)
	}
	latest := &record.Runs[len(record.Runs)-1]
	if latest.advance(nowMs, time.Second); record.restarting() == 0 {
		t.Fatal("the node does not count as restarting")
	}
	if latest.advance(nowMs, shortRun); record.restarting() != 0 {
		t.Error("the node still counts as restarting")
	}
}
