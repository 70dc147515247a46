package sim

import (
	"os"
	"testing"
	"time"
)

// TestCampaign runs clients under random faults. Two seeds in three change the cluster's shape, unless
// QUORATE_SIM_CHANGE=0. Twelve seeds in a row have all configurations. The first seed runs long.
func TestCampaign(t *testing.T) {
	seeds, ops, long := 12, 5000, 21_000
	if testing.Short() {
		seeds, ops, long = 2, 1000, 1000
	}
	simulate(t, seeds, func(t trial) {
		config := campaignConfig(t.seed, ops)
		if t.seed == 1 {
			config.Ops = long
		}
		result := t.campaign(config)
		if k := result.Counts; t.seed == 1 && result.Config.Ops >= 21_000 && shapesChange() && (k.Moves == 0 || k.Splits == 0 || k.Merges == 0) {
			t.Errorf("too few changes to test anything: %d moves, %d splits, %d merges", k.Moves, k.Splits, k.Merges)
		}
	})
}

// TestDistantCampaign is TestCampaign with three zones that are 100 or 400 ms apart.
func TestDistantCampaign(t *testing.T) {
	seeds, ops := 2, 1500
	if testing.Short() {
		seeds, ops = 1, 300
	}
	simulate(t, envInt(t, "QUORATE_SIM_DISTANT", seeds), func(t trial) {
		config := campaignConfig(t.seed, ops)
		config.Zones, config.Apart = 3, time.Duration(400-300*(t.seed/2%2))*time.Millisecond
		t.campaign(config)
	})
}

// TestSickCampaign is TestCampaign with bad blocks, old disks and clocks that jump.
func TestSickCampaign(t *testing.T) {
	seeds, ops := 3, 4000
	if testing.Short() {
		seeds, ops = 1, 500
	}
	simulate(t, envInt(t, "QUORATE_SIM_SICK", seeds), func(t trial) {
		config := campaignConfig(t.seed, ops)
		config.Sick = true
		t.campaign(config)
	})
}

// TestRules changes placement rules under all faults and changes of shape, in zones that are apart.
func TestRules(t *testing.T) {
	simulate(t, envInt(t, "QUORATE_SIM_RULE_SEEDS", 1), func(t trial) {
		t.campaign(Config{
			Seed: t.seed, Ops: 2000, Clients: 8, Shards: 2, Groups: 2, Nodes: 5, Spares: 1, Zones: 3, Apart: 20 * time.Millisecond,
			FaultEvery: 4 * time.Second, ChangeEvery: 2 * time.Second, Rules: true,
		})
	})
}

// campaign runs a configuration and checks it. QUORATE_SIM_OPS sets the number of operations.
func (t trial) campaign(config Config) *Result {
	config.Ops = envInt(t.T, "QUORATE_SIM_OPS", config.Ops)
	result := t.inBubble(config, Run)
	t.Log(result.summary())
	t.report(result, result.Check())
	return result
}

// shapesChange reports whether campaigns change the cluster's shape.
func shapesChange() bool { return os.Getenv("QUORATE_SIM_CHANGE") != "0" }

// campaignConfig returns the configuration of a seed. Two seeds in three change shapes all the
// time; the others do not, and have more faults.
func campaignConfig(seed uint64, ops int) Config {
	config := Config{Seed: seed, Ops: ops, Nodes: 3 + 2*int(seed%2)}
	if shapesChange() && seed%3 > 0 {
		config.FaultEvery, config.ChangeEvery = 4*time.Second, 2*time.Second
		config.Spares, config.Zones = 2, 3*int(seed/2%2)
	}
	return config
}
