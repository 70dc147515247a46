package sim

import "testing"

// TestSickCampaign is TestCampaign with bad blocks, old disks and clocks that jump. It runs
// QUORATE_SIM_SICK seeds from QUORATE_SIM_FIRST.
func TestSickCampaign(t *testing.T) {
	seeds, ops := 3, 4000
	if testing.Short() {
		seeds, ops = 1, 500
	}
	runSeeds(t, "QUORATE_SIM_SICK", seeds, func(seed int) Config {
		config := campaignConfig(seed, ops)
		config.Sick = true
		return config
	})
}
