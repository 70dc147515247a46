package main

import (
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/kv"
)

func shardsCommand(env lookupEnv) *cobra.Command {
	var f clientFlags
	var k keyFlag
	var key string
	cmd := &cobra.Command{
		Use:     "shards",
		Aliases: []string{"shard"},
		Short:   "List the shards",
		Long: `List the shards in the order of their ranges, or with --key the one that holds a key.

A replica's name is followed by + while it is being added, by ! when it has failed, and by
its lag if that exceeds two seconds, as in node3(-14s).`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := k.decodeAll(&key); err != nil {
				return err
			}
			return f.withClient(func(c *client.Client) error {
				shards, err := shardsOf(cmd, c, key)
				if err != nil {
					return err
				}
				out := cmd.OutOrStdout()
				if f.output == formatJSON {
					return printJSON(out, shards)
				}
				nodes, err := c.Nodes(cmd.Context())
				if err != nil {
					return err
				}
				return f.show(out, shards, shardsTable(shards, namesOf(nodes)))
			})
		},
	}
	f.addTo(cmd, env, formatTable)
	k.addTo(cmd)
	cmd.Flags().StringVar(&key, "key", "", "only the shard that holds this key")
	cmd.AddCommand(shardsSplitCommand(env), shardsMergeCommand(env), shardsMoveCommand(env), shardsTransferCommand(env),
		shardsRecoverCommand(env))
	return cmd
}

func shardsOf(cmd *cobra.Command, c *client.Client, key string) ([]client.Shard, error) {
	if key == "" {
		return c.Shards(cmd.Context())
	}
	shard, err := c.ShardOf(cmd.Context(), key)
	return []client.Shard{shard}, err
}

func shardsTable(shards []client.Shard, name func(id string) string) table {
	t := table{drop: []string{"TERM", "KEYS", "READS/S", "NOW", "WRITES/S", "SIZE"}, heading: []string{"SHARD", "START", "END", "LEADER", "TERM", "REPLICAS", "KEYS", "SIZE", "READS/S", "WRITES/S", "NOW"}}
	for i := range shards {
		s := &shards[i]
		leader := text(name(s.Leader))
		if s.Leader == "" {
			leader = cell{text: "none", colour: red}
		}
		start, end := shown(s.Start), shown(s.End)
		if s.ID == kv.MetaShard {
			start, end = "(meta)", "(meta)"
		}
		t.add(text(s.ID.String()), text(dash(start)), text(dash(end)), leader, number(s.Term), text(replicasShown(s, name)),
			number(s.Keys), size(s.Bytes), perSecond(s.ReadsPerSecond), perSecond(s.WritesPerSecond), text(changeShown(s.Change, name)))
	}
	return t
}

func replicasShown(s *client.Shard, name func(id string) string) string {
	var replicas []string
	for _, r := range s.Replicas {
		mark := ""
		if r.Failure != "" {
			mark = "!"
		} else if r.Role == kv.RoleLearner {
			mark = "+"
		} else if r.Lagging {
			mark = "(-" + (time.Duration(r.LagMs) * time.Millisecond).Round(time.Second).String() + ")"
		}
		replicas = append(replicas, name(r.Node)+mark)
	}
	return dash(strings.Join(replicas, ","))
}

// changeShown describes the current change of a shard.
func changeShown(c *client.ShardChange, name func(id string) string) string {
	if c == nil {
		return "-"
	}
	out := string(c.Kind)
	switch {
	case c.From != "" && c.To != "":
		out += " " + name(c.From) + " to " + name(c.To)
	case c.To != "":
		out = "add " + name(c.To)
	case c.From != "":
		out = "remove " + name(c.From)
	}
	if c.Detail != "" {
		out += ": " + shown(c.Detail)
	}
	return out
}

func shardID(arg string) (kv.ShardID, error) {
	id, err := idArg("shard", arg)
	return kv.ShardID(id), err
}

func shardsSplitCommand(env lookupEnv) *cobra.Command {
	var f clientFlags
	var k keyFlag
	cmd := &cobra.Command{
		Use:   "split SHARD",
		Short: "Split a shard",
		Long: `Split a shard in two. Its leader picks the middle, by size or by load; with --at, KEY
begins the right half. No data is copied, and writes wait only for milliseconds.
'quorate shards --key KEY' shows which shard holds a key.`,
		Example: "  quorate shards split 7\n  quorate shards split 7 --at user/m",
		Args:    cobra.MaximumNArgs(1),
	}
	beginsOperation(env, cmd, &f, func(cmd *cobra.Command, c *client.Client, args []string) (client.Operation, error) {
		shard, key, err := splitArguments(cmd, args)
		if err != nil {
			return client.Operation{}, err
		}
		if err := k.decodeAll(&key); err != nil {
			return client.Operation{}, err
		}
		if shard == 0 {
			holder, err := c.ShardOf(cmd.Context(), key)
			if err != nil {
				return client.Operation{}, err
			}
			shard = holder.ID
		}
		return c.SplitShard(cmd.Context(), shard, key)
	})
	cmd.Flags().String("shard", "", "")
	deprecate(cmd.Flags(), "shard", "use 'quorate shards split SHARD --at KEY'")
	k.addTo(cmd)
	cmd.Flags().String("at", "", "`KEY` that begins the right half (default: the shard's leader picks the middle)")
	return cmd
}

// splitArguments returns the shard to split, 0 for the one that holds the key, and the key, which
// may be empty. Besides SHARD [--at KEY], it accepts the deprecated forms KEY and --shard SHARD [KEY].
func splitArguments(cmd *cobra.Command, args []string) (shard kv.ShardID, key string, err error) {
	at, named := cmd.Flags().Lookup("at"), cmd.Flags().Lookup("shard")
	switch key = at.Value.String(); {
	case at.Changed && key == "", slices.Contains(args, ""):
		return 0, "", usagef("want a shard, and a key of at least one byte")
	case named.Changed && !(at.Changed && len(args) > 0):
		warnOfDeprecated(cmd)
		shard, err = shardID(named.Value.String())
		return shard, key + strings.Join(args, ""), err
	case len(args) == 0:
		return 0, "", usagef("got no arguments: want 'quorate shards split SHARD'")
	case !at.Changed && strings.Trim(args[0], "0123456789") != "":
		cmd.PrintErrln("warning: 'quorate shards split KEY' is deprecated: use 'quorate shards split SHARD --at KEY'")
		return 0, args[0], nil
	}
	shard, err = shardID(args[0])
	return shard, key, err
}

func shardsMergeCommand(env lookupEnv) *cobra.Command {
	var f clientFlags
	cmd := &cobra.Command{
		Use:     "merge SHARD",
		Short:   "Merge a shard with its right neighbour",
		Long:    "Merge a shard with its right neighbour, which then no longer exists. Replicas move first until both are on the same nodes.",
		Example: "  quorate shards merge 7",
		Args:    cobra.ExactArgs(1),
	}
	return beginsOperation(env, cmd, &f, func(cmd *cobra.Command, c *client.Client, args []string) (client.Operation, error) {
		id, err := shardID(args[0])
		if err != nil {
			return client.Operation{}, err
		}
		return c.MergeShard(cmd.Context(), id)
	})
}

func shardsMoveCommand(env lookupEnv) *cobra.Command {
	var f clientFlags
	cmd := &cobra.Command{
		Use:     "move SHARD FROM TO",
		Short:   "Move a shard's replica to another node",
		Long:    "Move a shard's replica from one node to another: it is added, catches up, becomes a voter, and the old one is removed.",
		Example: "  quorate shards move 7 node1 node4",
		Args:    cobra.ExactArgs(3),
	}
	return beginsOperation(env, cmd, &f, func(cmd *cobra.Command, c *client.Client, args []string) (client.Operation, error) {
		id, err := shardID(args[0])
		if err != nil {
			return client.Operation{}, err
		}
		return c.MoveReplica(cmd.Context(), id, args[1], args[2])
	})
}

func shardsTransferCommand(env lookupEnv) *cobra.Command {
	var f clientFlags
	cmd := &cobra.Command{
		Use:     "transfer SHARD NODE",
		Short:   "Transfer a shard's leadership to another replica",
		Example: "  quorate shards transfer 7 node2",
		Args:    cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			id, err := shardID(args[0])
			if err != nil {
				return err
			}
			return f.withClient(func(c *client.Client) error {
				if err := c.TransferLeader(cmd.Context(), id, args[1]); err != nil {
					return err
				}
				if f.output == formatJSON {
					return printJSON(cmd.OutOrStdout(), map[string]any{"shard": id, "leader": args[1]})
				}
				cmd.PrintErrf("shard %s is led by %s\n", id, shown(args[1]))
				return nil
			})
		},
	}
	f.addTo(cmd, env, formatTable)
	return cmd
}
