package kv

import (
	"encoding/json"
	"errors"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/quorate-db/quorate/kv/kvpb"
)

// DescribeMembers converts a Raft configuration to the form used in descriptors.
func DescribeMembers(members []Member) []*kvpb.ReplicaDescriptor {
	out := make([]*kvpb.ReplicaDescriptor, len(members))
	for i, m := range members {
		role := kvpb.ReplicaRole_ROLE_NONVOTER
		if m.Voter {
			role = kvpb.ReplicaRole_ROLE_VOTER
		}
		out[i] = &kvpb.ReplicaDescriptor{Node: uint64(m.ID.Node), Incarnation: m.ID.Incarnation, Role: role}
	}
	return out
}

// Duration is a time.Duration that is text in JSON, such as "5m".
type Duration time.Duration

// String writes a duration as people do: 5m, not 5m0s.
func (d Duration) String() string {
	s := time.Duration(d).String()
	if strings.HasSuffix(s, "m0s") {
		s = strings.TrimSuffix(s, "0s")
	}
	if strings.HasSuffix(s, "h0m") {
		s = strings.TrimSuffix(s, "0m")
	}
	return s
}

// MarshalText implements encoding.TextMarshaler.
func (d Duration) MarshalText() ([]byte, error) { return []byte(d.String()), nil }

// MarshalJSON implements json.Marshaler.
func (d Duration) MarshalJSON() ([]byte, error) { return json.Marshal(d.String()) }

// UnmarshalJSON implements json.Unmarshaler.
func (d *Duration) UnmarshalJSON(b []byte) error {
	var text *string
	if err := json.Unmarshal(b, &text); err != nil || text == nil {
		return err
	}
	return d.UnmarshalText([]byte(*text))
}

// UnmarshalText implements encoding.TextUnmarshaler.
func (d *Duration) UnmarshalText(b []byte) error {
	parsed, err := ParseDuration(string(b))
	*d = Duration(parsed)
	return err
}

// ParseDuration reads what time.ParseDuration reads, and days and weeks before it: 30d, 1w2d, 1d12h.
func ParseDuration(text string) (time.Duration, error) {
	var sum time.Duration
	rest := text
	for _, unit := range [...]struct {
		name string
		size time.Duration
	}{{"w", 7 * 24 * time.Hour}, {"d", 24 * time.Hour}} {
		number, after, found := strings.Cut(rest, unit.name)
		if !found {
			continue
		}
		n, err := strconv.ParseUint(number, 10, 16)
		if err != nil || n > uint64((math.MaxInt64-sum)/unit.size) {
			return 0, errDuration
		}
		sum += time.Duration(n) * unit.size
		rest = after
	}
	if rest == "" && rest != text {
		return sum, nil
	}
	d, err := time.ParseDuration(rest)
	if err != nil || sum != 0 && (d < 0 || d > math.MaxInt64-sum) {
		return 0, errDuration
	}
	return sum + d, nil
}

var errDuration = errors.New("want a time such as 90s, 12h or 30d")
