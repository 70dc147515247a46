package sim

import (
	"testing"
	"time"
)

// TestDistantCampaign is TestCampaign with three zones that are 100 or 400 ms apart. It runs
// QUORATE_SIM_DISTANT seeds from QUORATE_SIM_FIRST.
func TestDistantCampaign(t *testing.T) {
	seeds, ops := 2, 1500
	if testing.Short() {
		seeds, ops = 1, 300
	}
	runSeeds(t, "QUORATE_SIM_DISTANT", seeds, func(seed int) Config {
		config := campaignConfig(seed, ops)
		config.Zones, config.Apart = 3, time.Duration(400-300*(seed/2%2))*time.Millisecond
		return config
	})
}
