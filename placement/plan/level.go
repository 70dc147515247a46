package plan

import (
	"fmt"
	"strings"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/metapb"
)

// planLevel finalizes an upgrade once every node can follow, unless the settings hold the level.
func planLevel(in *Input) []Step {
	if !in.State.Config().AutoFinalize {
		return nil
	}
	command, _ := Finalize(in) // a refusal only means that it is too early
	if command == nil {
		return nil
	}
	return []Step{{Kind: StepAllowEntries, Text: fmt.Sprintf("raise the cluster's level to %d", kv.LevelNewest), Command: command}}
}

// RaiseLevel returns the command that raises the cluster to this release's level.
func RaiseLevel() *metapb.Command {
	return &metapb.Command{Body: &metapb.Command_AllowEntries{AllowEntries: &metapb.AllowEntries{Format: uint32(kv.LevelNewest)}}}
}

// Finalize returns the command that raises the cluster to this release's level, nil if it has that
// level. It returns an error unless every node is alive and knows the level: a node that is down
// may be on its way back to the older release.
func Finalize(in *Input) (*metapb.Command, error) {
	if in.State.Level() >= kv.LevelNewest {
		return nil, nil
	}
	var reasons []string
	for _, n := range in.State.Members() {
		switch h := in.Health[kv.NodeID(n.Id)]; {
		case h.Report == nil || h.Liveness != Alive:
			reasons = append(reasons, fmt.Sprintf("node %s does not respond: start it with the new release, or remove it", n.Name))
		case KnownLevel(h.Report) < kv.LevelNewest:
			reasons = append(reasons, fmt.Sprintf("node %s runs release %s, which knows level %d: upgrade it", n.Name, n.Release, KnownLevel(h.Report)))
		}
	}
	if len(reasons) > 0 {
		return nil, kv.Errorf(kv.CodeConflict, kv.OutcomeNotApplied, "cannot raise the level to %d: %s", kv.LevelNewest, strings.Join(reasons, "; "))
	}
	return RaiseLevel(), nil
}

// KnownLevel returns the newest level that the sender of a report knows, 0 without a report.
func KnownLevel(report *metapb.NodeReport) kv.Level {
	if report == nil {
		return 0
	}
	return max(kv.Level(report.EntryFormat), kv.Level1)
}
