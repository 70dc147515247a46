package sim

import (
	"fmt"
	"testing"
	"time"
)

// TestRules changes placement rules under all faults and changes of shape, in zones that are apart. It
// runs QUORATE_SIM_RULE_SEEDS seeds.
func TestRules(t *testing.T) {
	for seed := range envInt(t, "QUORATE_SIM_RULE_SEEDS", 1) {
		t.Run(fmt.Sprintf("seed=%d", seed+1), func(t *testing.T) {
			result, wrong := runInBubble(t, Config{
				Seed: uint64(seed + 1), Ops: 2000, Clients: 8, Shards: 2, Groups: 2, Nodes: 5, Spares: 1, Zones: 3, Apart: 20 * time.Millisecond,
				FaultEvery: 4 * time.Second, ChangeEvery: 2 * time.Second, Rules: true,
			})
			t.Log(result.summary())
			if len(wrong) > 0 {
				t.Error(result.report(wrong, fmt.Sprintf("QUORATE_SIM_RULE_SEEDS=%d go test -run 'TestRules/seed=%[1]d$'", seed+1)))
			}
		})
	}
}
