package store

import "github.com/quorate-db/quorate/internal/invariants"

// assertStep checks the state that a run of entries has made against the state before the run.
func assertStep(before, after *state) {
	was, now := &before.applied, &after.applied
	if now.LastVersion < was.LastVersion {
		invariants.Violated("S2", "the last version fell from %d to %d", was.LastVersion, now.LastVersion)
	}
	if now.LastVersion > max(was.LastVersion, now.Ceiling) {
		invariants.Violated("S2", "version %d is above the ceiling %d", now.LastVersion, now.Ceiling)
	}
	if !after.covers(after.desc.Start, after.desc.End) {
		invariants.Violated("S8", "the pieces of shard %d are not its range", after.desc.Shard)
	}
	if after.floors.requestFloor < before.floors.requestFloor {
		invariants.Violated("S9", "the request floor fell from %d to %d",
			before.floors.requestFloor, after.floors.requestFloor)
	}
}
