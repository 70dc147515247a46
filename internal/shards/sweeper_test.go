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

func TestOnlyIdleShardsOfLargeNodesRest(t *testing.T) {
	for _, c := range []struct {
		replicas     int
		step         uint64 // entries applied in each round
		sweepsIn1000 int
	}{{replicasPerSkip - 1, 0, 1000}, {replicasPerSkip, 0, 500}, {10_000, 0, 200}, {10_000, 1, 1000}} {
		var p pastTimes
		sweeps := 0
		for round := range uint64(1000) {
			if !p.rests(1+round*c.step, c.replicas) {
				sweeps++
			}
		}
		if sweeps != c.sweepsIn1000 {
			t.Errorf("%+v: %d sweeps", c, sweeps)
		}
	}
}
