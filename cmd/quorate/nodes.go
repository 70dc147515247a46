package main

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/kv"
)

func nodesCommand(env lookupEnv) *cobra.Command {
	var f clientFlags
	var disks bool
	cmd := &cobra.Command{
		Use:        "nodes",
		Aliases:    []string{"node"},
		SuggestFor: []string{"status", "info", "members", "cluster"},
		Short:      "List the nodes",
		Long: `List the nodes. A terminal that is too narrow for all columns shows the most important ones;
-o json has everything. --disks shows only what the disks hold:

  LIVE      current keys and values, before compression
  HISTORY   old versions and deleted keys, kept for the setting history
  LOGS      Raft logs
  FREEING   data that is gone, and whose space returns shortly
  DISK      all files of the node
  FREE      free space on the file system, whose size is SIZE`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return f.withClient(func(c *client.Client) error {
				nodes, err := c.Nodes(cmd.Context())
				if err != nil {
					return err
				}
				t := nodesTable(nodes)
				switch {
				case disks:
					t = disksTable(nodes)
				case f.output == formatTable: // scripts count the columns of plain output
					t.addDiskUse(nodes)
					t.addDistances(nodes)
				}
				err = f.show(cmd.OutOrStdout(), nodes, t)
				if err == nil && f.output == formatTable {
					noteLevel(cmd, c, nodes)
				}
				return err
			})
		},
	}
	f.addTo(cmd, env, formatTable)
	cmd.Flags().BoolVar(&disks, "disks", false, "show what the disks hold")
	cmd.AddCommand(nodesRemoveCommand(env), nodesOKToStopCommand(env))
	return cmd
}

func nodesTable(nodes []client.Node) table {
	t := table{drop: []string{"RELEASE", "ID", "PEER", "DISK", "META", "READS/S", "WRITES/S", "ZONE", "FREE", "LEADERS"}, heading: []string{"NAME", "ID", "ZONE", "HTTP", "PEER", "STATE", "META", "REPLICAS", "LEADERS", "DATA", "DISK", "FREE", "READS/S", "WRITES/S", "RELEASE"}}
	for i := range nodes {
		n := &nodes[i]
		t.add(text(shown(n.Name)), text(n.ID), text(dash(shown(n.Zone))), text(n.HTTPAddress), text(n.PeerAddress), nodeState(n),
			text(dash(string(n.MetaRole))), number(n.Replicas), number(n.Leaders), size(n.Bytes), size(n.DiskBytes), freeShown(n),
			perSecond(n.ReadsPerSecond), perSecond(n.WritesPerSecond), text(dash(shown(n.Release))))
	}
	return t
}

var diskUseHeading = []string{"LIVE", "HISTORY", "LOGS", "FREEING"}

// diskUseCells returns the cells under diskUseHeading.
func diskUseCells(n *client.Node) []cell {
	return []cell{reported(n, n.LiveBytes), reported(n, n.HistoryBytes), reported(n, n.LogBytes), reported(n, n.ReclaimableBytes)}
}

// reported shows a size that nodes of older releases do not report.
func reported(n *client.Node, bytes int64) cell {
	if n.DiskSize == 0 {
		return cell{text: "-", right: true}
	}
	return size(bytes)
}

// addDiskUse adds what the disks hold to a nodesTable, if any node reports it.
func (t *table) addDiskUse(nodes []client.Node) {
	if !slices.ContainsFunc(nodes, func(n client.Node) bool { return n.DiskSize > 0 }) {
		return
	}
	at := slices.Index(t.heading, "DISK")
	t.heading = slices.Insert(t.heading, at, diskUseHeading...)
	t.drop = slices.Insert(t.drop, slices.Index(t.drop, "DISK"), "FREEING", "LOGS", "HISTORY", "LIVE")
	for i := range nodes {
		t.rows[i] = slices.Insert(t.rows[i], at, diskUseCells(&nodes[i])...)
	}
}

// addDistances adds the round trips from the node that answered, if zones are a millisecond or more apart.
func (t *table) addDistances(nodes []client.Node) {
	if !slices.ContainsFunc(nodes, func(n client.Node) bool { return n.Zone != nodes[0].Zone }) ||
		!slices.ContainsFunc(nodes, func(n client.Node) bool { return n.RoundTripMs >= 1 }) {
		return
	}
	at := slices.Index(t.heading, "ZONE") + 1
	t.heading = slices.Insert(t.heading, at, "RTT")
	t.drop = slices.Insert(t.drop, slices.Index(t.drop, "ZONE"), "RTT")
	for i := range nodes {
		trip := cell{text: "-", right: true}
		if ms := nodes[i].RoundTripMs; ms > 0 {
			trip.text = fmt.Sprintf("%.1fms", ms)
		}
		t.rows[i] = slices.Insert(t.rows[i], at, trip)
	}
}

func disksTable(nodes []client.Node) table {
	t := table{heading: slices.Concat([]string{"NAME", "STATE"}, diskUseHeading, []string{"DISK", "FREE", "SIZE"})}
	for i := range nodes {
		n := &nodes[i]
		t.add(slices.Concat([]cell{text(shown(n.Name)), nodeState(n)}, diskUseCells(n), []cell{size(n.DiskBytes), freeShown(n), reported(n, n.DiskSize)})...)
	}
	return t
}

// nodeState returns whether a node is alive, draining or being removed.
func nodeState(n *client.Node) cell {
	switch {
	case !n.Alive && n.State == kv.NodeRemoving:
		return cell{text: "dead, removing", colour: red}
	case !n.Alive && n.LastSeen.IsZero(): // the meta shard has no leader, or a new one
		return cell{text: "unknown", colour: yellow}
	case !n.Alive:
		return cell{text: "dead", colour: red}
	case n.State == kv.NodeRemoving:
		return cell{text: "removing", colour: yellow}
	case n.Draining || n.State == kv.NodeDraining:
		return cell{text: "draining", colour: yellow}
	}
	return cell{text: "alive", colour: green}
}

func size(n int64) cell { return cell{text: bytesShown(n), right: true} }

func freeShown(n *client.Node) cell {
	if n.DiskFree == 0 && n.DiskSize == 0 { // not reported
		return cell{text: "-", right: true}
	}
	free := size(n.DiskFree)
	if n.DiskFull {
		free.colour = red
	}
	return free
}

func perSecond(f float64) cell {
	precision := 0
	if f > 0 && f < 10 {
		precision = 1
	}
	return cell{text: strconv.FormatFloat(f, 'f', precision, 64), right: true}
}

func dash(s string) string {
	if s == "" {
		return "-"
	}
	return s
}

func nodesRemoveCommand(env lookupEnv) *cobra.Command {
	var f clientFlags
	cmd := &cobra.Command{
		Use:   "remove NODE",
		Short: "Remove a node from the cluster permanently",
		Long: `Move all replicas off a node, given by name or id, and then remove it permanently. Its
process ends, and its data directory cannot be used again.

This is refused if too few nodes would remain for the replication factor. The removal
is an operation: it continues if this command is interrupted, and can be cancelled
until the node is removed.`,
		Example: "  quorate nodes remove node5\n  quorate nodes remove node5 --no-wait",
		Args:    cobra.ExactArgs(1),
	}
	return beginsOperation(env, cmd, &f, func(cmd *cobra.Command, c *client.Client, args []string) (client.Operation, error) {
		return c.RemoveNode(cmd.Context(), args[0])
	})
}
