package server

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestLagsTellBusyNodesFromDistantOnes(t *testing.T) {
	const distant, busy = 1, 2
	synctest.Test(t, func(t *testing.T) {
		var l lags
		rounds := func(n int, ofBusy time.Duration) {
			for range n {
				l.add(distant, 300*time.Millisecond)
				l.add(busy, ofBusy)
				time.Sleep(time.Second / 2)
			}
		}
		want := func(when string, d time.Duration) {
			t.Helper()
			if l.delay(busy) != d || l.delay(0) != d || l.delay(distant) != 0 {
				t.Errorf("%s: %s for the busy node and %s for any, want %s; %s for the distant one", when, l.delay(busy), l.delay(0), d, l.delay(distant))
			}
		}
		want("without pings", 0)
		rounds(2, time.Millisecond)
		rounds(1, 801*time.Millisecond)
		rounds(4, time.Millisecond)
		want("after a slow ping", 200*time.Millisecond)
		rounds(4, time.Millisecond)
		want("later", 0)
		rounds(1, 801*time.Millisecond)
		time.Sleep(lagKept)
		want("once it has long been silent", 0)
	})
}
