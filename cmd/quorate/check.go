package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/internal/task"
)

const checkPoll = 300 * time.Millisecond

func checkCommand(env lookupEnv) *cobra.Command {
	var f clientFlags
	var last bool
	cmd := &cobra.Command{
		Use:   "check",
		Short: "Check stored data for damage",
		Long: `Make every node read its stored data and check the checksums, and compare the replicas of each
shard. Damaged replicas are rebuilt from intact ones. Nodes do the same by themselves once a day, slowly.

Exit code 1 if damage was found, or something could not be checked. If the command is interrupted, the
check continues.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return f.withClient(func(c *client.Client) error {
				run := func(ctx context.Context) (client.DataCheck, error) { return runCheck(ctx, c) }
				if last {
					run = c.LastCheck
				}
				result, err := run(cmd.Context())
				if err != nil {
					return err
				}
				return errors.Join(f.printCheck(cmd.OutOrStdout(), result), checkVerdict(result))
			})
		},
	}
	f.addTo(cmd, env, formatTable)
	cmd.Flags().BoolVar(&last, "last", false, "show the running or latest check instead of beginning one")
	return cmd
}

// runCheck begins a check and waits for its end. A node that did not begin it, or has restarted since,
// has no result of it.
func runCheck(ctx context.Context, c *client.Client) (client.DataCheck, error) {
	result, err := c.BeginCheck(ctx)
	for err == nil && slices.ContainsFunc(result.Nodes, func(n client.NodeCheck) bool { return n.Running }) {
		if !task.Pause(ctx, checkPoll) {
			return result, ctx.Err()
		}
		var now client.DataCheck
		if now, err = c.LastCheck(ctx); err != nil {
			break
		}
		for i, was := range result.Nodes {
			at := slices.IndexFunc(now.Nodes, func(n client.NodeCheck) bool { return n.Node == was.Node })
			switch {
			case !was.Running:
			case at >= 0 && !now.Nodes[at].Began.IsZero():
				result.Nodes[i] = now.Nodes[at]
			default:
				result.Nodes[i].Running, result.Nodes[i].Skipped = false, append(was.Skipped, "the node stopped answering during the check")
			}
		}
	}
	return result, err
}

func (f *clientFlags) printCheck(out io.Writer, result client.DataCheck) error {
	t := table{heading: []string{"NODE", "READ", "SHARDS COMPARED", "RESULT"}}
	var details []string
	for _, n := range result.Nodes {
		state := "whole"
		switch {
		case len(n.Damage) > 0:
			state = "damaged"
		case n.Running:
			state = "running"
		case len(n.Skipped) > 0:
			state = "incomplete"
		case n.Began.IsZero():
			state = "not checked since its start"
		}
		t.add(text(n.Name), cell{text: bytesShown(n.Bytes), right: true}, number(n.Shards), text(state))
		for _, line := range slices.Concat(n.Damage, n.Skipped) {
			details = append(details, shown(n.Name)+": "+shown(line))
		}
	}
	if err := f.show(out, result, t); err != nil || f.output == formatJSON {
		return err
	}
	for _, line := range details {
		fmt.Fprintln(out, line)
	}
	return nil
}

func checkVerdict(result client.DataCheck) error {
	switch {
	case slices.ContainsFunc(result.Nodes, func(n client.NodeCheck) bool { return len(n.Damage) > 0 }):
		return errors.New("damage was found; 'quorate problems' shows how far it is repaired")
	case slices.ContainsFunc(result.Nodes, func(n client.NodeCheck) bool { return len(n.Skipped) > 0 }):
		return errors.New("not everything could be checked")
	}
	return nil
}
