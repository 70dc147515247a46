package meta

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/metapb"
)

// ruleSet holds the records of rules and keyspaces. It is immutable. The zero value is empty.
type ruleSet struct {
	list []*metapb.Rule // ascending prefix
	// stretches has an element for each end of a prefix, in ascending order.
	stretches []ruleSpan
}

// ruleSpan is the placement of the keys from start up to the next ruleSpan.
type ruleSpan struct {
	start  []byte
	record *metapb.Rule // with the longest prefix; nil = none
	placed *metapb.Rule // likewise among those with a placement
}

func newRuleSet(list []*metapb.Rule) ruleSet {
	var ends [][]byte
	for _, r := range list {
		ends = append(ends, r.GetPrefix())
		if end := kv.PrefixEnd(r.GetPrefix()); end != nil {
			ends = append(ends, end)
		}
	}
	slices.SortFunc(ends, bytes.Compare)
	set := ruleSet{list: list}
	var open []*metapb.Rule // the records around a key, the longest prefix last
	for _, key := range slices.CompactFunc(ends, bytes.Equal) {
		for len(open) > 0 && !bytes.HasPrefix(key, open[len(open)-1].GetPrefix()) {
			open = open[:len(open)-1]
		}
		if len(list) > 0 && bytes.Equal(list[0].GetPrefix(), key) {
			open, list = append(open, list[0]), list[1:]
		}
		e := ruleSpan{start: key}
		for _, e.record = range open {
			if e.record.GetPlacement() != nil {
				e.placed = e.record
			}
		}
		set.stretches = append(set.stretches, e)
	}
	return set
}

// above returns the index of the first stretch that starts above key.
func (r ruleSet) above(key []byte) int {
	i, found := slices.BinarySearchFunc(r.stretches, key, func(e ruleSpan, k []byte) int { return bytes.Compare(e.start, k) })
	if found {
		i++
	}
	return i
}

func (r ruleSet) at(key []byte) ruleSpan {
	if i := r.above(key); i > 0 {
		return r.stretches[i-1]
	}
	return ruleSpan{}
}

// Rules returns the records of all rules and keyspaces, by prefix.
func (s *State) Rules() []*metapb.Rule { return s.rules.list }

// Rule finds a record by its name, nil if there is none.
func (s *State) Rule(name string) *metapb.Rule {
	if i := slices.IndexFunc(s.rules.list, func(r *metapb.Rule) bool { return r.Name == name }); i >= 0 {
		return s.rules.list[i]
	}
	return nil
}

// RuleAt returns the record with the longest prefix of key, nil if there is none.
func (s *State) RuleAt(key []byte) *metapb.Rule { return s.rules.at(key).record }

// PlacementAt returns the record whose placement applies to key, nil if the settings do.
func (s *State) PlacementAt(key []byte) *metapb.Rule { return s.rules.at(key).placed }

// IsRuleEnd reports whether a record's prefix begins or ends at key. Shards do not merge across it.
func (s *State) IsRuleEnd(key []byte) bool {
	return len(key) > 0 && bytes.Equal(s.rules.at(key).start, key)
}

// RuleEndsIn returns the middle one of the ends of prefixes that lie inside [start, end), and how
// many there are. An empty end has no bound.
func (s *State) RuleEndsIn(start, end []byte) (middle []byte, count int) {
	inside := s.rules.stretches[s.rules.above(start):]
	if len(end) > 0 && len(inside) > 0 {
		n, _ := slices.BinarySearchFunc(inside, end, func(e ruleSpan, k []byte) int { return bytes.Compare(e.start, k) })
		inside = inside[:n]
	}
	if len(inside) == 0 {
		return nil, 0
	}
	return inside[(len(inside)-1)/2].start, len(inside)
}

// checkRule returns an error unless r may be stored beside the other records.
func (s *draft) checkRule(r *metapb.Rule) error {
	conflict := func(format string, args ...any) error {
		return kv.Errorf(kv.CodeConflict, kv.OutcomeNotApplied, format, args...)
	}
	rule := RuleFromProto(r)
	if err := rule.Validate(); err != nil {
		return kv.Errorf(kv.CodeInvalid, kv.OutcomeNotApplied, "%s", err)
	}
	old := s.Rule(r.Name)
	switch {
	case s.Level() < kv.Level3:
		return ErrRulesNeedLevel
	case old == nil && len(s.rules.list) >= kv.RulesMax:
		return conflict("there are %d rules and keyspaces, which is the limit", kv.RulesMax)
	case old.GetKeyspace() != nil && !bytes.Equal(old.Prefix, r.Prefix):
		return conflict("%s is a keyspace with the prefix %q, which cannot change", r.Name, old.Prefix)
	}
	for _, other := range s.rules.list {
		switch {
		case other == old:
		case bytes.Equal(other.Prefix, r.Prefix):
			return conflict("the prefix %q belongs to %s already", r.Prefix, RuleText(other))
		case other.Keyspace != nil && bytes.HasPrefix(r.Prefix, other.Prefix):
			return conflict("the prefix %q lies inside %s, which is one shard", r.Prefix, RuleText(other))
		case r.Keyspace != nil && bytes.HasPrefix(other.Prefix, r.Prefix):
			return conflict("%s lies inside the prefix %q, and a keyspace is one shard", RuleText(other), r.Prefix)
		}
	}
	return nil
}

// ErrRulesNeedLevel refuses a rule or a keyspace while nodes may go back to a release without them.
var ErrRulesNeedLevel = kv.Errorf(kv.CodeConflict, kv.OutcomeNotApplied,
	"rules and keyspaces need level %d: upgrade all nodes, then run `quorate upgrade finalize`", kv.Level3)

// NeedsLevel returns the error for something that the cluster's level does not allow yet.
func NeedsLevel(what string, level kv.Level) *kv.Error {
	return kv.Errorf(kv.CodeConflict, kv.OutcomeNotApplied, "%s needs level %d: upgrade all nodes, then run `quorate upgrade finalize`", what, level)
}

// RuleText names a record in messages.
func RuleText(r *metapb.Rule) string {
	if r.Keyspace != nil {
		return "keyspace " + r.Name
	}
	return "rule " + r.Name
}

// putRule replaces the record that has the name of r, or adds r. A record with
// neither part is removed.
func (s *draft) putRule(r *metapb.Rule) {
	list := slices.DeleteFunc(slices.Clone(s.rules.list), func(other *metapb.Rule) bool { return other.Name == r.Name })
	if r.Placement != nil || r.Keyspace != nil {
		i, _ := slices.BinarySearchFunc(list, r.Prefix, func(e *metapb.Rule, p []byte) int { return bytes.Compare(e.Prefix, p) })
		list = slices.Insert(list, i, r)
	}
	s.rules = newRuleSet(list)
}

// checkRules returns an error unless the records could have come from commands.
func (s *State) checkRules() error {
	names := map[string]bool{}
	for i, r := range s.rules.list {
		rule := RuleFromProto(r)
		if err := rule.Validate(); err != nil {
			return fmt.Errorf("rule %d: %w", i, err)
		}
		if names[r.Name] || i > 0 && bytes.Compare(s.rules.list[i-1].Prefix, r.Prefix) >= 0 {
			return fmt.Errorf("%s is out of order or there twice", RuleText(r))
		}
		names[r.Name] = true
	}
	return nil
}

// setRule sets the prefix and the placement of a record, and keeps its keyspace.
func (s *draft) setRule(c *metapb.SetRule, at int64) *metapb.Result {
	if c.GetPlacement() == nil {
		return refuse(kv.CodeInvalid, "a rule without a placement")
	}
	old := s.Rule(c.Name)
	r := &metapb.Rule{Name: c.Name, Prefix: c.Prefix, Placement: c.Placement, Keyspace: old.GetKeyspace()}
	if proto.Equal(old, r) {
		return s.noChange(&metapb.Result{})
	}
	if err := s.checkRule(r); err != nil {
		return &metapb.Result{Error: kv.ToWire(err)}
	}
	if why := s.whyUnsatisfiable(r.Placement); why != "" {
		return refuse(kv.CodeConflict, "rule %s cannot be met: %s", r.Name, why)
	}
	s.putRule(r)
	s.event(at, EventRuleSet, 0, 0, fmt.Sprintf("rule %s was set", r.Name))
	return &metapb.Result{}
}

// whyUnsatisfiable returns why the nodes that are to stay cannot meet a placement, "" if they can.
func (s *draft) whyUnsatisfiable(p *metapb.PlacementPart) string {
	zones, nodes := map[string]bool{}, 0
	for _, n := range s.nodes {
		if n.State == metapb.NodeState_NODE_REMOVED || n.State == metapb.NodeState_NODE_REMOVING {
			continue
		}
		zones[n.Zone] = true
		if MayHold(p, n.Zone) {
			nodes++
		}
	}
	for _, zone := range slices.Concat(p.LeaderZones, p.Zones) {
		if !zones[zone] {
			return fmt.Sprintf("no node is in zone %q", zone)
		}
	}
	// If it sets neither zones nor copies, a rule asks no more than the settings do.
	if copies := s.Copies(p); nodes < copies && (p.Copies != 0 || len(p.Zones) > 0) {
		return TooFewNodes(p, copies, nodes) + ": add nodes, or ask for fewer copies"
	}
	return ""
}

// TooFewNodes says that a placement wants more copies than there are nodes for them.
func TooFewNodes(p *metapb.PlacementPart, copies, nodes int) string {
	where := "the cluster"
	if len(p.GetZones()) > 0 {
		where = strings.Join(p.Zones, ", ")
	}
	return fmt.Sprintf("it wants %d copies in %s, and there are nodes for %d", copies, where, nodes)
}

// MayHold reports whether a placement allows copies in a zone. A nil one allows them everywhere.
func MayHold(p *metapb.PlacementPart, zone string) bool {
	return len(p.GetZones()) == 0 || slices.Contains(p.Zones, zone)
}

// Copies returns how many copies a placement wants; for nil, how many the settings want.
func (s *State) Copies(p *metapb.PlacementPart) int {
	if p.GetCopies() != 0 {
		return int(p.Copies)
	}
	return int(s.config.GetReplicationFactor())
}

// deleteRule takes the placement from a record, and keeps its keyspace.
func (s *draft) deleteRule(c *metapb.DeleteRule, at int64) *metapb.Result {
	old := s.Rule(c.GetName())
	if old.GetPlacement() == nil {
		return refuse(kv.CodeNotFound, "no rule %.80q", c.GetName())
	}
	s.putRule(&metapb.Rule{Name: old.Name, Prefix: old.Prefix, Keyspace: old.Keyspace})
	s.event(at, EventRuleDeleted, 0, 0, fmt.Sprintf("rule %s was deleted", old.Name))
	return &metapb.Result{}
}

// RuleFromProto returns the name, the prefix and the placement of a record. It shares their memory.
func RuleFromProto(r *metapb.Rule) kv.Rule {
	p := r.GetPlacement()
	return kv.Rule{Name: r.GetName(), Prefix: r.GetPrefix(), LeaderZones: p.GetLeaderZones(), Zones: p.GetZones(), Copies: int(p.GetCopies())}
}

// SetRule returns the command that sets a rule.
func SetRule(r kv.Rule) *metapb.Command {
	return &metapb.Command{Body: &metapb.Command_SetRule{SetRule: &metapb.SetRule{Name: r.Name, Prefix: r.Prefix,
		Placement: &metapb.PlacementPart{LeaderZones: r.LeaderZones, Zones: r.Zones, Copies: uint32(r.Copies)}}}}
}

// DeleteRule returns the command that deletes a rule.
func DeleteRule(name string) *metapb.Command {
	return &metapb.Command{Body: &metapb.Command_DeleteRule{DeleteRule: &metapb.DeleteRule{Name: name}}}
}
