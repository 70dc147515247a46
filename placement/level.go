package placement

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/quorate-db/quorate/internal/task"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/meta"
	"github.com/quorate-db/quorate/placement/metapb"
	"github.com/quorate-db/quorate/placement/plan"
)

// learnLevel has the node store the level of a cluster that is founded.
func (a *agent) learnLevel(state *meta.State) error {
	if a.opts.LearnLevel == nil || state.ClusterID() == "" {
		return nil
	}
	return a.opts.LearnLevel(state.Level())
}

// leaveFirstLevel returns when the cluster is past kv.Level1. That level is never held: its nodes
// do not work together with this release, so all of them have been stopped.
func (a *agent) leaveFirstLevel(ctx context.Context) {
	once := newOnceLog(a.log)
	for a.machine.State().Level() == kv.Level1 {
		if a.meta.IsLeader() {
			if err := a.raiseFirstLevel(ctx); err != nil && ctx.Err() == nil {
				once.report("cannot raise the cluster's level", err.Error())
			}
		}
		if !task.Pause(ctx, plan.Tick) {
			return
		}
	}
}

// raiseFirstLevel raises the level from kv.Level1. At that level each node had a flag for the
// history, so the leader's becomes the cluster's setting first.
func (a *agent) raiseFirstLevel(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, plan.StepTimeout)
	defer cancel()
	if err := a.meta.ReadIndex(ctx); err != nil {
		return err
	}
	state := a.machine.State()
	if state.Level() > kv.Level1 {
		return nil
	}
	if config := state.Config(); config.History != a.opts.Config.History {
		config.History = a.opts.Config.History
		if _, err := propose(ctx, a.meta, &metapb.Command{Body: &metapb.Command_SetConfig{SetConfig: meta.ConfigToProto(config)}}); err != nil {
			return err
		}
	}
	_, err := propose(ctx, a.meta, plan.RaiseLevel())
	return err
}

// FinalizeUpgrade raises the cluster to the level of this release, and returns that level. It
// refuses unless every node is alive and knows the level.
func (c *Control) FinalizeUpgrade(ctx context.Context) (kv.Level, error) {
	if level := c.fresh(ctx).Level(); level >= kv.LevelNewest {
		return level, nil
	}
	// A meta leader of an older release would raise the level to its own, or not know the method.
	for _, n := range c.Nodes(ctx) {
		if n.Level != 0 && n.Level < kv.LevelNewest {
			return 0, errOlderRelease(n.Name)
		}
	}
	_, err := c.admin(ctx, &metapb.ControlRequest{Method: methodFinalize})
	if err != nil && kv.CodeOf(err) != kv.CodeInvalid {
		return 0, err
	}
	if state := c.fresh(ctx); state.Level() < kv.LevelNewest {
		return 0, errOlderRelease(state.NodeName(uint64(c.agent.meta.Leader())))
	}
	return kv.LevelNewest, nil
}

func errOlderRelease(node string) error {
	return kv.Errorf(kv.CodeConflict, kv.OutcomeNotApplied, "cannot raise the level to %d: node %s runs an older release: upgrade it",
		kv.LevelNewest, node)
}

// allowConfig makes sure that every node can store the settings. Older releases do not know
// auto_finalize, and setting it asks for the level to rise anyway.
func (c *Control) allowConfig(ctx context.Context, config kv.ClusterConfig) error {
	if meta.ConfigToProto(config).GrowBytes != nil && c.fresh(ctx).Level() < kv.Level4 {
		return meta.NeedsLevel("changing grow_bytes", kv.Level4)
	}
	if meta.ConfigToProto(config).SlowThresholdNs != nil && c.fresh(ctx).Level() < kv.Level4 {
		return meta.NeedsLevel("changing slow_threshold", kv.Level4)
	}
	if !config.AutoFinalize {
		return nil
	}
	if state := c.fresh(ctx); state.Level() >= kv.Level3 || state.Config().Revision != config.Revision {
		return nil // the meta shard refuses another revision
	}
	_, err := c.FinalizeUpgrade(ctx)
	return err
}

// withUpgradeProblem adds an unfinished upgrade to a list of problems, the worst first. Each node
// checks this itself, because the meta leader may run a release that does not.
func (c *Control) withUpgradeProblem(ctx context.Context, problems []kv.Problem) []kv.Problem {
	p, found := upgradeProblem(c.agent.machine.State().Level(), c.Nodes(ctx))
	if !found {
		return problems
	}
	at := slices.IndexFunc(problems, func(other kv.Problem) bool { return other.Severity == kv.SeverityInfo })
	if at < 0 {
		at = len(problems)
	}
	return slices.Insert(problems, at, p)
}

// upgradeProblem reports nodes that run different releases, or a level that they could all leave.
func upgradeProblem(level kv.Level, nodes []kv.NodeInfo) (kv.Problem, bool) {
	names, levels := map[string][]string{}, map[kv.Level]bool{}
	releases := map[string]bool{}
	for _, n := range nodes {
		release := n.Release
		if releases[n.Release] = true; n.Level != 0 {
			levels[n.Level] = true
			release = fmt.Sprintf("%s (level %d)", n.Release, n.Level)
		}
		names[release] = append(names[release], n.Name)
	}
	if len(releases) > 1 || len(levels) > 1 {
		var parts []string
		for _, release := range slices.Sorted(maps.Keys(names)) {
			parts = append(parts, release+" on "+someOf(names[release]))
		}
		return kv.Problem{Code: "mixed-releases", Severity: kv.SeverityWarning, Command: "quorate upgrade",
			Summary: "the nodes run different releases: " + strings.Join(parts, "; "),
			Help:    "finish the upgrade, or put the older release back on all nodes"}, true
	}
	if level == kv.Level1 || level >= kv.LevelNewest || slices.ContainsFunc(nodes, func(n kv.NodeInfo) bool { return n.Level <= level }) {
		return kv.Problem{}, false
	}
	return kv.Problem{Code: "upgrade-not-finalized", Severity: kv.SeverityInfo, Command: "quorate upgrade finalize",
		Summary: fmt.Sprintf("all nodes know level %d, and the cluster is held at level %d", kv.LevelNewest, level),
		Help:    "finalize the upgrade to enable the new features; afterwards no node can go back"}, true
}

// someOf lists the first few names.
func someOf(names []string) string {
	const shown = 3
	if len(names) <= shown {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(names[:shown], ", "), len(names)-shown)
}
