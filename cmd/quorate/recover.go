package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/quorate-db/quorate/internal/recovery"
	"github.com/quorate-db/quorate/internal/server"
	"github.com/quorate-db/quorate/kv"
)

func recoverCommand(env lookupEnv) *cobra.Command {
	var dir, level string
	var yes bool
	cmd := &cobra.Command{
		Use:   "recover",
		Short: "Make one node a new cluster after the majority was lost for good",
		Long: `Make a stopped node a new cluster of one, with all the data that it holds.

Use it only when more than half of the nodes that held some data, or the cluster's own
state, are lost for good. Otherwise start the nodes again: nothing is lost then.

Writes that had not reached this node are lost. Shards of which it holds no replica are
recreated empty. The command prints what each shard may lack. Tokens and settings stay
as this node knew them: revoke again what was revoked shortly before the loss.

The other nodes of the old cluster cannot join the new one with their data. To use such a
machine again, delete its data directory, start it with --join and this node's peer
address, and it joins as a new node. Before that, rescue any shard that only this machine
holds: see docs/troubleshooting.md.

Stop the node first. If the command is interrupted, run it again. Run as
root, it leaves all files to the user that owns the node's data.`,
		Example: "  quorate recover --data-dir /var/lib/quorate\n  quorate serve --data-dir /var/lib/quorate …",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			log, err := newLogger(cmd.ErrOrStderr(), "text", level)
			if err != nil {
				return usageError{err}
			}
			giveBack := keepOwner(dir)
			got, err := server.Recover(cmd.Context(), dir, log, func(cluster string, node kv.NodeID) error {
				if yes {
					return nil
				}
				return confirmRecovery(cmd.Context(), cmd.InOrStdin(), cmd.ErrOrStderr(), cluster, node)
			})
			if err = errors.Join(err, giveBack()); err != nil {
				return err
			}
			return tellRecovered(cmd.OutOrStdout(), got, colours(cmd.OutOrStdout(), env))
		},
	}
	f := cmd.Flags()
	f.StringVar(&dir, "data-dir", "", "data directory of the node that is left (required)")
	f.BoolVar(&yes, "yes", false, "do not ask")
	f.StringVar(&level, "log-level", "error", "debug, info, warn or error")
	_ = cmd.MarkFlagRequired("data-dir")
	return cmd
}

func confirmRecovery(ctx context.Context, in io.Reader, out io.Writer, cluster string, node kv.NodeID) error {
	fmt.Fprintf(out, `Node %s becomes a new cluster of one. Writes of cluster %s that had not
reached it are lost, and the other nodes can never come back with their data.
Type yes to go on: `, node, cluster)
	answer, err := readLine(ctx, in, "nothing was changed")
	if err == nil && answer != "yes" {
		err = errors.New("not confirmed: nothing was changed (answer yes, or use --yes)")
	}
	return err
}

// tellRecovered prints what the new cluster has, and what may be missing.
func tellRecovered(w io.Writer, got *recovery.Result, colours bool) error {
	t := table{heading: []string{"SHARD", "FROM", "TO", "KEYS", "MAY LACK"}}
	empty, lacking := 0, 0
	for _, s := range got.Shards {
		note := cell{text: s.Missing, colour: yellow}
		switch {
		case s.Empty:
			empty++
			note = cell{text: "EVERYTHING: this node had no replica, the shard is new and empty", colour: red}
		case s.Missing == "":
			note = text("nothing")
		default:
			lacking++
		}
		t.add(text(s.ID.String()), text(dash(shown(string(s.Start)))), text(dash(shown(string(s.End)))), number(s.Keys), note)
	}
	if err := t.print(w, formatTable, colours); err != nil {
		return err
	}
	fmt.Fprintf(w, "\nNode %s is cluster %s now, alone. It was in %s.\n", got.Node, got.Cluster, got.Old)
	if empty > 0 {
		fmt.Fprintf(w, "LOST: all keys of %d of %d shards.\n", empty, len(got.Shards))
	}
	if lacking > 0 {
		fmt.Fprintf(w, "%d shards may lack their last writes.\n", lacking)
	}
	if len(got.Lost) > 0 {
		fmt.Fprintf(w, "These nodes cannot come back with their data: %s.\n", shown(strings.Join(got.Lost, ", ")))
	}
	_, err := fmt.Fprintln(w, "Start this node with quorate serve, and add new ones with --join and its peer address.")
	return err
}
