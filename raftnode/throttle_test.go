package raftnode

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestOverrunsCountOnlyWhileAFollowerIsRebuilt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var th throttle
		delay := func() time.Duration {
			th.earn(0, true)
			th.spend(1)
			began := time.Now()
			th.wait(t.Context())
			return time.Since(began)
		}
		th.overrun()
		for range 4 {
			pause(throttleForget / 2)
			th.sentInVain()
		}
		if got := delay(); got != 2*throttleMax {
			t.Errorf("in the next transfer, an entry waits for %s", got)
		}
		pause(2 * throttleForget)
		if got := delay(); got != throttleMax {
			t.Errorf("in a later transfer, an entry waits for %s", got)
		}
	})
}
