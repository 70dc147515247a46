package kv

import (
	"errors"
	"fmt"
	"slices"
)

// Limits of placement rules. Rules and keyspaces count towards RulesMax together.
const (
	RulesMax         = 1024
	RuleNameBytesMax = 63
	RuleZonesMax     = 32
)

// Rule says where the keys under a prefix are kept and led. The rule with the longest prefix
// applies, and takes nothing from shorter ones. Keys without a rule follow the cluster's settings.
type Rule struct {
	Name        string
	Prefix      []byte
	LeaderZones []string // empty = any zone that has a copy
	Zones       []string // that may hold copies; empty = all
	Copies      int      // 0 = the setting replication_factor
}

// CheckRuleName returns an error unless name can name a rule or a keyspace.
func CheckRuleName(name string) error {
	ok := name != "" && len(name) <= RuleNameBytesMax
	for i, c := range name {
		ok = ok && ('a' <= c && c <= 'z' || '0' <= c && c <= '9' || i > 0 && (c == '-' || c == '_' || c == '.'))
	}
	if !ok {
		return fmt.Errorf("name %.80q: want 1 to %d of a-z, 0-9, '-', '_' and '.', beginning with a letter or a digit", name, RuleNameBytesMax)
	}
	return nil
}

// Validate reports everything that is wrong with the rule in any cluster, by the names in JSON.
func (r *Rule) Validate() error {
	errs := []error{CheckRuleName(r.Name), checkZones("leader_zones", r.LeaderZones), checkZones("zones", r.Zones)}
	if len(r.Prefix) == 0 || len(r.Prefix) > KeyBytesMax {
		errs = append(errs, fmt.Errorf("prefix: want 1 to %d bytes; the settings replication_factor and leader_zone apply to all keys", KeyBytesMax))
	}
	if r.Copies < 0 || r.Copies > ReplicationFactorMax {
		errs = append(errs, fmt.Errorf("copies %d: want 1 to %d, or 0 for the setting replication_factor", r.Copies, ReplicationFactorMax))
	}
	for _, zone := range r.LeaderZones {
		if len(r.Zones) > 0 && !slices.Contains(r.Zones, zone) {
			errs = append(errs, fmt.Errorf("leader_zones: %.80q is not among zones, so it has no copy that could lead", zone))
			break
		}
	}
	return errors.Join(errs...)
}

func checkZones(field string, zones []string) error {
	if len(zones) > RuleZonesMax {
		return fmt.Errorf("%s: want at most %d", field, RuleZonesMax)
	}
	for i, zone := range zones {
		switch {
		case zone == "" || len(zone) > ZoneBytesMax:
			return fmt.Errorf("%s: want 1 to %d bytes each", field, ZoneBytesMax)
		case slices.Contains(zones[:i], zone):
			return fmt.Errorf("%s: %q is there twice", field, zone)
		}
	}
	return nil
}
