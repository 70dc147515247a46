package main

import (
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/kv"
)

func upgradeCommand(env lookupEnv) *cobra.Command {
	var f clientFlags
	cmd := &cobra.Command{
		Use:   "upgrade",
		Short: "Show the releases of the nodes and the cluster's level",
		Long: `Show the release of each node, the newest level that it knows, and the cluster's level.

To upgrade a cluster, restart its nodes one after another with the new release. The cluster
keeps its level, and any node can go back, until 'quorate upgrade finalize'.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return f.withClient(func(c *client.Client) error {
				cluster, err := c.Cluster(cmd.Context())
				if err != nil {
					return err
				}
				nodes, err := c.Nodes(cmd.Context())
				if err != nil {
					return err
				}
				t := table{heading: []string{"NAME", "STATE", "RELEASE", "KNOWS LEVEL", "CLUSTER LEVEL"}}
				for i := range nodes {
					n := &nodes[i]
					t.add(text(shown(n.Name)), nodeState(n), text(dash(shown(n.Release))), levelShown(n.Level), levelShown(cluster.Level))
				}
				if err := f.show(cmd.OutOrStdout(), map[string]any{"level": cluster.Level, "nodes": nodes}, t); err != nil {
					return err
				}
				if f.output == formatTable {
					cmd.PrintErrln(levelText(cluster.Level, nodes))
				}
				return nil
			})
		},
	}
	f.addTo(cmd, env, formatTable)
	cmd.AddCommand(upgradeFinalizeCommand(env))
	return cmd
}

func upgradeFinalizeCommand(env lookupEnv) *cobra.Command {
	var f clientFlags
	cmd := &cobra.Command{
		Use:   "finalize",
		Short: "Raise the cluster's level to that of the new release",
		Long: `Raise the cluster's level to that of the release that its nodes run, so that it can use what
is new. This cannot be undone: afterwards no node can go back to an older release.

Every node must be alive and upgraded. If the cluster has that level already, nothing happens.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return f.withClient(func(c *client.Client) error {
				level, err := c.FinalizeUpgrade(cmd.Context())
				switch {
				case client.CodeOf(err) == "no_route":
					return fmt.Errorf("the node that responded runs an older release: upgrade all nodes first (%w)", err)
				case err != nil:
					return err
				case f.output == formatJSON:
					return printJSON(cmd.OutOrStdout(), map[string]any{"level": level})
				}
				_, err = fmt.Fprintf(cmd.OutOrStdout(), "the cluster has level %d\n", level)
				return err
			})
		},
	}
	f.addTo(cmd, env, formatTable)
	return cmd
}

func levelShown(level kv.Level) cell {
	if level == 0 {
		return cell{text: "-", right: true}
	}
	return number(int(level))
}

// noteLevel prints the cluster's level below a table of nodes, if the cluster reports one.
func noteLevel(cmd *cobra.Command, c *client.Client, nodes []client.Node) {
	if cluster, err := c.Cluster(cmd.Context()); err == nil && cluster.Level != 0 {
		cmd.PrintErrln(levelText(cluster.Level, nodes))
	}
}

// levelText describes the cluster's level, and the next step of an upgrade.
func levelText(level kv.Level, nodes []client.Node) string {
	ahead := func(n client.Node) bool { return n.Level > level }
	switch {
	case level == 0:
		return "the node that responded does not report the cluster's level: ask one that is upgraded"
	case !slices.ContainsFunc(nodes, ahead):
		return fmt.Sprintf("the cluster has level %d", level)
	case slices.ContainsFunc(nodes, func(n client.Node) bool { return !ahead(n) }):
		return fmt.Sprintf("the cluster has level %d, and only some nodes are upgraded", level)
	}
	return fmt.Sprintf("the cluster has level %d, and all nodes are upgraded: 'quorate upgrade finalize' raises it", level)
}
