package placement

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/meta"
	"github.com/quorate-db/quorate/placement/metapb"
	"github.com/quorate-db/quorate/placement/metatest"
	"github.com/quorate-db/quorate/placement/plan"
)

// Whatever rules come and go among faults, planning ends, and then each rule is met or is a problem.
func TestRulesAreMetAtRest(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		zone := rapid.SampledFrom([]string{"a", "b", "c", "d"})
		config := kv.DefaultClusterConfig()
		config.DeadGrace, config.AutoBalance = kv.Duration(time.Minute), rapid.Bool().Draw(t, "balance")
		m := newModel(t, config, rapid.IntRange(1, 4).Draw(t, "shards"), rapid.SliceOfN(zone, 4, 8).Draw(t, "nodes")...)
		m.run(30 * time.Second)
		for range rapid.IntRange(1, 10).Draw(t, "events") {
			name := fmt.Sprint("r", rapid.IntRange(1, 3).Draw(t, "name"))
			switch rapid.IntRange(0, 5).Draw(t, "kind") {
			case 0, 1, 2:
				r := kv.Rule{Name: name, Prefix: []byte(rapid.SampledFrom([]string{"e", "eu/", "eu/x", "f", "us/", "\xff"}).Draw(t, "prefix")),
					Zones: rapid.SliceOfNDistinct(zone, 0, 3, rapid.ID).Draw(t, "zones"), Copies: rapid.IntRange(0, 5).Draw(t, "copies")}
				if rapid.Bool().Draw(t, "leaders") {
					r.LeaderZones = append(slices.Clone(r.Zones), zone.Draw(t, "home"))[:1]
				}
				m.d.Do(t, meta.SetRule(r))
			case 3:
				m.d.Do(t, meta.DeleteRule(name))
			default:
				m.something(t, func() string { return zone.Draw(t, "zone") })
			}
			m.run(time.Duration(rapid.IntRange(0, 80).Draw(t, "pause")) * time.Second)
		}
		m.revive(t)
		m.settle()
		m.checkRules()
	})
}

// checkRules compares each shard with its rule, which it finds without the meta state's index.
func (m *model) checkRules() {
	m.t.Helper()
	problems := m.problems()
	for _, id := range slices.Sorted(maps.Keys(m.shards)) {
		s := m.shards[id]
		if !m.quorum(s) {
			continue
		}
		var rule *metapb.Rule
		for _, r := range m.state().Rules() {
			for _, end := range [][]byte{r.Prefix, kv.PrefixEnd(r.Prefix)} {
				if end != nil && !bytes.Equal(end, s.d.Start) && kv.ShardSpan(s.d).Contains(end) {
					m.t.Fatalf("shard %d holds %q, an end of rule %s\n%s", id, end, r.Name, m.story())
				}
			}
			if bytes.HasPrefix(s.d.Start, r.Prefix) && len(r.Prefix) > len(rule.GetPrefix()) {
				rule = r
			}
		}
		if rule == nil {
			continue
		}
		p, room, home := rule.Placement, 0, false
		for _, n := range m.state().Members() {
			if m.alive(n.Id) && n.State == metapb.NodeState_NODE_ACTIVE && meta.MayHold(p, n.Zone) {
				room, home = room+1, home || slices.Contains(p.LeaderZones, n.Zone)
			}
		}
		if room < m.state().Copies(p) || len(p.LeaderZones) > 0 && !home {
			if !strings.Contains(problems, "rule-unmet: rule "+rule.Name) && (p.Copies != 0 || len(p.Zones) > 0) {
				m.t.Fatalf("%v cannot be met, and the problems are:\n%s", rule, problems)
			}
			continue
		}
		zoneOf := func(node uint64) string { return m.state().Node(kv.NodeID(node)).GetZone() }
		met := len(s.d.Replicas) == m.state().Copies(p) && meta.Voters(s.d) == len(s.d.Replicas) &&
			(!home || slices.Contains(p.LeaderZones, zoneOf(s.leader))) && !strings.Contains(problems, "rule "+rule.Name)
		for _, r := range s.d.Replicas {
			met = met && m.alive(r.Node) && meta.MayHold(p, zoneOf(r.Node))
		}
		if !met {
			m.t.Fatalf("%v, led by %d, does not meet %v\n%s%s", s.d, s.leader, rule, problems, m.story())
		}
	}
}

func TestRuleThroughFailures(t *testing.T) {
	config := kv.DefaultClusterConfig()
	m := newModel(t, config, 1, "us", "us", "us", "ap", "eu")
	expect := func(text string) {
		t.Helper()
		if got := m.problems(); !strings.Contains(got, text) {
			t.Fatalf("want %q in:\n%s", text, got)
		}
	}
	m.run(30 * time.Second)
	m.d.Must(t, meta.SetRule(kv.Rule{Name: "eu", Prefix: []byte("eu/"), LeaderZones: []string{"eu"}}))
	m.d.Must(t, meta.SetRule(kv.Rule{Name: "us", Prefix: []byte("us/"), Zones: []string{"us"}}))
	m.run(time.Minute)
	m.checkRules()
	expect("none")
	eu, _ := meta.NewShardMap(m.state()).Lookup([]byte("eu/"))
	us, _ := meta.NewShardMap(m.state()).Lookup([]byte("us/"))
	m.d.Refused(t, kv.CodeConflict, metatest.Move(us.Shard, 4, 1))
	m.d.Refused(t, kv.CodeConflict, metatest.Remove(1))
	for node := range uint64(4) {
		m.d.Refused(t, kv.CodeConflict, metatest.Move(eu.Shard, node+1, 5))
	}

	m.nodes[5].alive = false
	m.run(2 * time.Minute)
	expect("leader-away: rule eu: 1 shard is led from outside eu: node n5 does not report")
	m.nodes[5].alive = true
	m.run(time.Minute)
	m.checkRules()

	m.nodes[3].alive = false
	m.run(20 * time.Minute) // long enough for merges, too
	expect("it wants 3 copies in us, and there are nodes for 2")
	m.join(6, "us")
	m.settle()
	m.checkRules()

	config = m.state().Config()
	config.LeaderZone = "mars"
	m.d.Must(t, metatest.Config(meta.ConfigToProto(config)))
	expect("leader-zone-empty")
}

// A node to which a rule ties many leaders does not keep the other nodes from evening out theirs.
func TestLeadersEvenOutBesideARule(t *testing.T) {
	m := newModel(t, kv.DefaultClusterConfig(), 1, "eu", "us", "us")
	m.run(30 * time.Second)
	for i := range 7 {
		m.d.Must(t, meta.SetRule(kv.Rule{Name: fmt.Sprint(i), Prefix: []byte{'a', byte(i)}, LeaderZones: []string{"eu"}}))
	}
	for i := range 4 {
		m.d.Must(t, meta.SetRule(kv.Rule{Name: fmt.Sprint("us", i), Prefix: []byte{'u', byte(i)}, LeaderZones: []string{"us"}}))
	}
	m.d.Must(t, metatest.SetState(3, metapb.NodeState_NODE_DRAINING))
	m.settle()
	m.d.Must(t, metatest.SetState(3, metapb.NodeState_NODE_ACTIVE))
	m.run(time.Minute)
	m.checkRules()
	leads := map[uint64]int{}
	for _, s := range m.shards {
		leads[s.leader]++
	}
	if leads[1] != 7 || leads[2] < 3 || leads[3] < 3 {
		t.Errorf("the nodes lead %v", leads)
	}
	in := m.input()
	eu, _ := meta.NewShardMap(m.state()).Lookup([]byte("a\x00"))
	if _, err := plan.Transfer(&in, kv.ShardID(eu.Shard), 2); kv.CodeOf(err) != kv.CodeConflict {
		t.Errorf("a transfer out of the leader zone: %v", err)
	}
}

func TestRulesWaitForTheirLevel(t *testing.T) {
	d := newDriver()
	found := metatest.Found("c", 1, metatest.Node(1))
	found.GetFoundCluster().EntryFormat = uint32(kv.Level2)
	d.Must(t, found)
	for _, method := range []string{methodSetRule, methodDeleteRule} {
		req := &metapb.ControlRequest{Method: method, Rule: meta.SetRule(kv.Rule{Name: "a", Prefix: []byte("a")}).GetSetRule()}
		if _, err := controlCommand(&plan.Input{State: d.M.State()}, req); kv.CodeOf(err) != kv.CodeConflict {
			t.Errorf("%s at level 2: %v", method, err)
		}
	}
}
