package sim

import (
	"testing"
	"time"
)

// TestLivenessCampaign ends campaigns with a liveness phase. The nodes have the settings of a release.
func TestLivenessCampaign(t *testing.T) {
	seeds := 12
	if testing.Short() {
		seeds = 1
	}
	simulate(t, envInt(t, "QUORATE_SIM_LIVENESS", seeds), func(t trial) {
		result := t.inBubble(livenessConfig(t.seed), runLiveness)
		t.Log(result.summary())
		t.report(result, result.Check())
	})
}

// livenessConfig returns the configuration of a seed. The divisors are coprime, so all combinations occur.
func livenessConfig(seed uint64) Config {
	config := Config{
		Seed: seed, Shards: 2, Groups: 2, Clients: 4, SyncLag: time.Millisecond, FaultEvery: 4 * time.Second,
		Liveness: Liveness{Shipped: true, Bandwidth: 100e6 / 8, SteadyBytes: 100},
	}
	if seed%3 > 0 { // every second machine is distant
		config.Zones, config.Apart = 2, []time.Duration{1: 100 * time.Millisecond, 2: 400 * time.Millisecond}[seed%3]
	}
	if seed%4 == 0 { // the last failure is the only one
		config.FaultEvery = -1
	}
	if seed%5 == 0 {
		config.Bandwidth, config.SteadyBytes = 5e6/8, 1e6
	}
	if seed%7 == 0 {
		config.Nodes, config.Shards = 5, 4
	}
	return config
}

func init() {
	slow := Config{Shards: 1, Groups: 1, Liveness: Liveness{Shipped: true, Bandwidth: 5e6 / 8}}
	scenarios = append(scenarios, scenario{"large-value-through-a-follower", slow, largeThroughFollower})
}

// largeThroughFollower: a value needs longer on a link than the timeout of a forwarded request, and than the
// leader's lease. It crosses each link once, and the leader remains.
func largeThroughFollower(s *stage) {
	const size = 2e6
	time.Sleep(10 * time.Second) // leaders are placed
	leader, others := s.leader()
	before, term := s.net.Counters().Bytes, s.replica(leader).Status().Term
	s.expect(others[0].put("s00/large", make([]byte, size), 10*time.Second))
	if sent, now := s.net.Counters().Bytes-before, s.replica(leader).Status().Term; sent > 3.5*size || now != term {
		s.watch.violation("%d bytes were sent, and the term went from %d to %d", sent, term, now)
	}
}
