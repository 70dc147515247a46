package shards

import (
	"testing"
	"time"
)

// A jump of a shard's clock does not make it forget requests early. The age of a time counts by
// the monotonic clock.
func TestPastTimes(t *testing.T) {
	var p pastTimes
	start := time.Now()
	leap := start.Add(requestsKept / 2)
	for at := start; at.Sub(start) < 3*requestsKept; at = at.Add(time.Second) {
		ms := at.Sub(start).Milliseconds()
		if !at.Before(leap) {
			ms += time.Hour.Milliseconds()
		}
		since := p.note(at, ms+1)
		latest := at.Add(-requestsKept)
		switch {
		case latest.Before(start):
			if since != 0 {
				t.Fatalf("after %s the floor is %d", at.Sub(start), since)
			}
		case latest.Before(leap):
			if since == 0 || since > 1+latest.Sub(start).Milliseconds() {
				t.Fatalf("after %s the floor is %d", at.Sub(start), since)
			}
		case latest.Sub(leap) > pastInterval:
			if since < time.Hour.Milliseconds() {
				t.Fatalf("after %s the floor is still %d", at.Sub(start), since)
			}
		}
		if len(p.times) > 20 {
			t.Fatalf("%d times are kept", len(p.times))
		}
	}
}
