package api

import (
	"encoding/json"

	"github.com/quorate-db/quorate/kv"
)

// Rule says where the keys under a prefix are kept and led. The rule with the longest prefix applies.
type Rule struct {
	Name        string
	Prefix      string
	LeaderZones []string // empty = any zone that has a copy
	Zones       []string // that may hold copies; empty = all
	Copies      int      // 0 = the setting replication_factor
}

type ruleJSON struct {
	Name        string   `json:"name"`
	Prefix      *string  `json:"prefix,omitempty"`
	PrefixB64   []byte   `json:"prefix_b64,omitempty"`
	LeaderZones []string `json:"leader_zones,omitempty"`
	Zones       []string `json:"zones,omitempty"`
	Copies      int      `json:"copies,omitempty"`
}

// MarshalJSON implements json.Marshaler.
func (r Rule) MarshalJSON() ([]byte, error) {
	out := ruleJSON{Name: r.Name, LeaderZones: r.LeaderZones, Zones: r.Zones, Copies: r.Copies}
	out.Prefix, out.PrefixB64 = Encode(r.Prefix)
	return json.Marshal(out)
}

// UnmarshalJSON implements json.Unmarshaler.
func (r *Rule) UnmarshalJSON(b []byte) error {
	var in ruleJSON
	if err := json.Unmarshal(b, &in); err != nil {
		return err
	}
	*r = Rule{Name: in.Name, Prefix: Decode(in.Prefix, in.PrefixB64), LeaderZones: in.LeaderZones, Zones: in.Zones, Copies: in.Copies}
	return nil
}

// Rules is a list of rules, by prefix.
type Rules struct {
	Rules []Rule `json:"rules"`
}

// RuleOf returns the document for a rule.
func RuleOf(r *kv.Rule) Rule {
	return Rule{Name: r.Name, Prefix: string(r.Prefix), LeaderZones: r.LeaderZones, Zones: r.Zones, Copies: r.Copies}
}
