package timing

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"iter"
	"time"

	"github.com/quorate-db/quorate/kv"
)

// Phase is one thing that a request spends time on.
type Phase uint8

// The phases, in the order in which a request usually meets them. Nodes send these numbers to each
// other, so a new phase goes at the end.
const (
	Admission Phase = iota
	Receive
	Wait
	Leader
	Unanswered
	Retry
	Lock
	Forward
	Sync
	Distance
	Replicate
	Confirm
	Apply
	Read
	Deleted
	Respond
	phaseCount
)

// words has the name and the description of each phase. Both go into headers, so they have no
// commas or semicolons.
var words = [phaseCount]struct{ name, description string }{
	Admission:  {"admission", "waiting for admission to an overloaded node"},
	Receive:    {"receive", "receiving the request from the client"},
	Wait:       {"wait", "waiting as the client asked"},
	Leader:     {"leader", "finding the leader after a change of leader"},
	Unanswered: {"unanswered", "waiting for a leader that did not respond"},
	Retry:      {"retry", "retrying while the shard was splitting or merging"},
	Lock:       {"lock", "waiting for a key locked by another transaction"},
	Forward:    {"forward", "crossing the network to another node and back"},
	Sync:       {"sync", "waiting for the leader's disk to sync"},
	Distance:   {"distance", "replicating to a distant majority"},
	Replicate:  {"replicate", "waiting for the followers to store the write"},
	Confirm:    {"confirm", "confirming with a majority that the read is current"},
	Apply:      {"apply", "applying writes to the store"},
	Read:       {"read", "reading from the store"},
	Deleted:    {"deleted", "skipping deleted keys and old versions"},
	Respond:    {"respond", "sending the response to the client"},
}

// String returns the phase's name in the API.
func (p Phase) String() string { return words[p].name }

// Description returns what a request does in the phase, in words.
func (p Phase) Description() string { return words[p].description }

// Phases holds the time that a request has spent in each phase.
type Phases [phaseCount]time.Duration

// All returns the phases that took any time, in order.
func (ps *Phases) All() iter.Seq2[Phase, time.Duration] {
	return func(yield func(Phase, time.Duration) bool) {
		for p, d := range ps {
			if d > 0 && !yield(Phase(p), d) {
				return
			}
		}
	}
}

// Total returns the sum of all phases.
func (ps *Phases) Total() (sum time.Duration) {
	for _, d := range ps {
		sum += d
	}
	return sum
}

// Longest returns the phase that took longest, apart from Wait.
func (ps *Phases) Longest() (longest Phase) {
	for p, d := range ps.All() {
		if p != Wait && d > ps[longest] {
			longest = p
		}
	}
	return longest
}

// ServerTiming returns the phases and their total in the form of the header Server-Timing.
func (ps *Phases) ServerTiming() string {
	var b []byte
	for p, d := range ps.All() {
		b = fmt.Appendf(b, "%s;dur=%.3f;desc=%q, ", p, d.Seconds()*1000, p.Description())
	}
	return string(fmt.Appendf(b, "total;dur=%.3f", ps.Total().Seconds()*1000))
}

// Append appends the form that one node sends to another: pairs of varints, a phase and its
// microseconds.
func (ps *Phases) Append(b []byte) []byte {
	for p, d := range ps.All() {
		b = binary.AppendUvarint(append(b, byte(p)), uint64(d.Microseconds()))
	}
	return b
}

// Decode reads what Append wrote. It skips the phases of newer releases, and stops at damage: the time
// then counts as Forward.
func (ps *Phases) Decode(b []byte) {
	for len(b) > 1 {
		us, n := binary.Uvarint(b[1:])
		if n <= 0 {
			return
		}
		if p := Phase(b[0]); p < phaseCount {
			ps[p] = time.Duration(min(us, uint64(kv.RequestTimeoutMax.Microseconds()))) * time.Microsecond
		}
		b = b[1+n:]
	}
}

// MarshalJSON returns an object with the nanoseconds of each phase by its name.
func (ps Phases) MarshalJSON() ([]byte, error) {
	byName := map[string]time.Duration{}
	for p, d := range ps.All() {
		byName[p.String()] = d
	}
	return json.Marshal(byName)
}

// UnmarshalJSON reverses MarshalJSON. It skips the phases of newer releases.
func (ps *Phases) UnmarshalJSON(b []byte) error {
	var byName map[string]time.Duration
	err := json.Unmarshal(b, &byName)
	for p := range phaseCount {
		ps[p] = byName[p.String()]
	}
	return err
}
