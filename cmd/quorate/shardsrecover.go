package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/kv"
)

func shardsRecoverCommand(env lookupEnv) *cobra.Command {
	var f clientFlags
	var w waitFlag
	var accept, empty bool
	cmd := &cobra.Command{
		Use:   "recover [SHARD…]",
		Short: "Continue shards that have lost their majority for good",
		Long: `Show what is left of shards that have lost more than half of their replicas, or with
--accept-loss, continue from there. Without SHARD, that is all such shards.

Nothing is lost if the nodes can be started again. Use --accept-loss only if they cannot:
writes that had not reached the replica that is left are lost. That replica becomes a new
shard with the same keys, and the cluster adds copies. If the lost nodes do return, they
delete what they have of the old shard.

If no replica is left, --empty recreates the shard without keys. Then run 'quorate restore'
with --existing keep, and --at with the VERSION of a backup from before the loss. Limit it
with --prefix: it also brings back keys that were deleted from other shards since.

If the meta shard has lost its majority, use 'quorate recover' on a stopped node.`,
		Example: "  quorate shards recover\n  quorate shards recover 7 --accept-loss",
		RunE: func(cmd *cobra.Command, args []string) error {
			if empty && !accept {
				return usagef("--empty: all keys of the shard are lost; confirm that with --accept-loss")
			}
			return f.withClient(func(c *client.Client) error {
				lost, err := lostShards(cmd, c, args)
				switch {
				case err != nil:
					return err
				case !accept:
					return showRemains(cmd, &f, c, lost)
				}
				for i := range lost {
					o, err := c.RecoverShard(cmd.Context(), lost[i].Shard, empty && lost[i].Node == "")
					if err != nil {
						return err
					}
					if err := f.began(cmd, c, &o, w); err != nil {
						return err
					}
				}
				return nil
			})
		},
	}
	f.addTo(cmd, env, formatTable)
	w.addTo(cmd)
	cmd.Flags().BoolVar(&accept, "accept-loss", false, "continue without the lost replicas")
	cmd.Flags().BoolVar(&empty, "empty", false, "begin without keys where no replica is left")
	return cmd
}

// lostShards returns what is left of the shards that args name, or else of all that have lost their
// majority.
func lostShards(cmd *cobra.Command, c *client.Client, args []string) ([]client.Remains, error) {
	lost := []client.Remains{}
	var ids []kv.ShardID
	for _, arg := range args {
		id, err := shardID(arg)
		if err != nil {
			return nil, err
		}
		ids = append(ids, id)
	}
	if len(args) == 0 {
		shards, err := c.Shards(cmd.Context())
		if err != nil {
			return nil, err
		}
		for i := range shards {
			if shards[i].Leader == "" && shards[i].ID != kv.MetaShard {
				ids = append(ids, shards[i].ID)
			}
		}
	}
	for _, id := range ids {
		left, err := c.Remains(cmd.Context(), id)
		switch {
		case err == nil:
			lost = append(lost, left)
		case len(args) > 0 || !client.IsConflict(err): // otherwise it may still go on by itself
			return nil, err
		}
	}
	return lost, nil
}

// showRemains prints what is left of shards, what may be missing, and what to do.
func showRemains(cmd *cobra.Command, f *clientFlags, c *client.Client, lost []client.Remains) error {
	out := cmd.OutOrStdout()
	if f.output == formatJSON {
		return printJSON(out, lost)
	}
	if len(lost) == 0 {
		_, err := fmt.Fprintln(out, "no shard has lost its majority for good")
		return err
	}
	shards, err := c.Shards(cmd.Context())
	if err != nil {
		return err
	}
	ranges := map[kv.ShardID]client.Shard{}
	for _, s := range shards {
		ranges[s.ID] = s
	}
	name := nodeNames(cmd.Context(), c)
	t := table{heading: []string{"SHARD", "START", "END", "LEFT ON", "WITH ALL WRITES UP TO", "LOST ON", "SINCE"}}
	for i := range lost {
		l := &lost[i]
		left, until, gone, since := cell{text: "none", colour: red}, "-", []string(nil), client.Time{}
		for _, r := range l.Replicas {
			switch {
			case r.Node == l.Node:
				left, until = text(name(r.Node)), timeShown(r.Until.Time)
			case r.Lost:
				gone, since = append(gone, name(r.Node)), r.LostSince
			}
		}
		t.add(text(l.Shard.String()), text(dash(shown(ranges[l.Shard].Start))), text(dash(shown(ranges[l.Shard].End))), left, text(until), text(strings.Join(gone, ",")), text(timeShown(since.Time)))
	}
	if err := f.show(out, lost, t); err != nil {
		return err
	}
	cmd.PrintErrln("If lost nodes can be started again, do that: nothing is lost then.\n" +
		"To continue with what is left, without later writes, repeat this with --accept-loss.")
	if slices.ContainsFunc(lost, func(l client.Remains) bool { return l.Node == "" }) {
		cmd.PrintErrln("Where no replica is left, add --empty, to begin without keys.")
	}
	return nil
}
