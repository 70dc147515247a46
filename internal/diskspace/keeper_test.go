package diskspace

import (
	"testing"
	"time"
)

func TestSpaceIsSoughtLessOftenWhileThereIsNone(t *testing.T) {
	for replicas, want := range map[int]struct{ withWaste, tidy time.Duration }{
		13:   {3 * time.Second, 3 * time.Second},
		100:  {3 * time.Second, 21 * time.Second},
		1000: {24 * time.Second, 30 * time.Second},
		4000: {96 * time.Second, 96 * time.Second},
	} {
		interval := func(tidy bool) time.Duration {
			return reclaimEvery * time.Duration(1+roundsToSkip(replicas, tidy, false))
		}
		if interval(false) != want.withWaste || interval(true) != want.tidy {
			t.Errorf("%d replicas: every %s with waste, and %s without", replicas, interval(false), interval(true))
		}
	}
}
