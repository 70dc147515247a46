package sim

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// scheduleShown is the number of events of a schedule that a report shows.
const scheduleShown = 60

// summary returns a run's totals on one line.
func (r *Result) summary() string {
	o, k := r.Ops, r.Counts
	kinds := make([]string, 0, len(r.Faults))
	for _, kind := range slices.Sorted(maps.Keys(r.Faults)) {
		kinds = append(kinds, fmt.Sprintf("%s %d", kind, r.Faults[kind]))
	}
	return fmt.Sprintf("%s: %d operations (%d acknowledged, %d refused by a condition, %d not applied, %d unknown, %d reads without an answer; %d replayed, %d stale, %d transactions over shards, %d changes watched), "+
		"%d faults (%s), %d elections, %d snapshots, %d installs, %d stalls, %d digests compared, %d requests asked again, "+
		"%d splits, %d merges, %d moves, %d changes of members, %d nodes joined, %d removed, %d dead, %s of virtual time",
		r.Config, o.Asked, o.Acknowledged, o.Refused, o.NotApplied, o.Unknown, o.NoAnswer, o.Replayed, o.Stale, o.Crossing, o.Watched,
		r.FaultsTotal(), strings.Join(kinds, ", "), k.Elections, k.Snapshots, k.Installs, k.Stalls, k.Digests, k.Resent,
		k.Splits, k.Merges, k.Moves, k.Memberships, k.Joins, k.Removals, k.Deaths, r.Virtual.Round(time.Second))
}

// report describes the violations of a run, and what led to them.
func (r *Result) report(wrong []string) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%d violations, %s\n", len(wrong), r.Config)
	for _, w := range wrong {
		fmt.Fprintf(&b, "- %s\n", w)
	}
	lines := r.Schedule
	if len(lines) > scheduleShown {
		fmt.Fprintf(&b, "schedule (the last %d of %d):\n", scheduleShown, len(lines))
		lines = lines[len(lines)-scheduleShown:]
	} else {
		b.WriteString("schedule:\n")
	}
	for _, line := range lines {
		b.WriteString(line + "\n")
	}
	return b.String()
}
