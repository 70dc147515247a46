package main

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/kv"
)

func rulesCommand(env lookupEnv) *cobra.Command {
	var f clientFlags
	cmd := &cobra.Command{
		Use:   "rules",
		Short: "Show and set where the keys under a prefix are kept and led",
		Long: `Show the rules that say where the keys under a prefix are kept and led.

The rule with the longest prefix applies. Keys without a rule follow the settings
replication_factor and leader_zone. 'quorate problems' reports rules that cannot be met.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return f.withClient(func(c *client.Client) error {
				rules, err := c.Rules(cmd.Context())
				if err != nil {
					return err
				}
				return f.show(cmd.OutOrStdout(), map[string]any{"rules": rules}, rulesTable(rules...))
			})
		},
	}
	f.addTo(cmd, env, formatTable)
	cmd.AddCommand(rulesSetCommand(env), rulesDeleteCommand(env))
	return cmd
}

func rulesTable(rules ...client.Rule) table {
	t := table{heading: []string{"NAME", "PREFIX", "LEADER ZONES", "ZONES", "COPIES"}}
	zones := func(list []string) string { return dash(shown(strings.Join(list, ","))) }
	for _, r := range rules {
		copies := "-"
		if r.Copies != 0 {
			copies = strconv.Itoa(r.Copies)
		}
		t.add(text(shown(r.Name)), text(shown(r.Prefix)), text(zones(r.LeaderZones)), text(zones(r.Zones)), text(copies))
	}
	return t
}

func rulesSetCommand(env lookupEnv) *cobra.Command {
	var f clientFlags
	var rule client.Rule
	cmd := &cobra.Command{
		Use:   "set NAME --prefix PREFIX",
		Short: "Add or replace a rule",
		Long: `Add a rule, or replace the whole of the rule with this name. Shards then split at both ends of
the prefix, and copies and leaders move. A rule that the nodes cannot meet is refused.`,
		Example: `  quorate rules set eu --prefix eu/ --leader-zones eu
  quorate rules set us --prefix us/ --zones us --copies 3`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			rule.Name = args[0]
			check := kv.Rule{Name: rule.Name, Prefix: []byte(rule.Prefix), LeaderZones: rule.LeaderZones, Zones: rule.Zones, Copies: rule.Copies}
			if err := check.Validate(); err != nil {
				return usagef("%s", err)
			}
			return f.withClient(func(c *client.Client) error {
				if err := c.SetRule(cmd.Context(), rule); err != nil {
					return err
				}
				return f.show(cmd.OutOrStdout(), rule, rulesTable(rule))
			})
		},
	}
	f.addTo(cmd, env, formatTable)
	cmd.Flags().StringVar(&rule.Prefix, "prefix", "", "the rule applies to the keys that begin with this")
	cmd.Flags().StringSliceVar(&rule.LeaderZones, "leader-zones", nil, "zones that lead these keys (default: any)")
	cmd.Flags().StringSliceVar(&rule.Zones, "zones", nil, "zones that may hold copies (default: all)")
	cmd.Flags().IntVar(&rule.Copies, "copies", 0, "number of copies, 1 to 7 (default: the setting replication_factor)")
	return cmd
}

func rulesDeleteCommand(env lookupEnv) *cobra.Command {
	var f clientFlags
	cmd := &cobra.Command{
		Use:   "delete NAME",
		Short: "Delete a rule; its keys stay",
		Args:  cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := kv.CheckRuleName(args[0]); err != nil {
				return usagef("%s", err)
			}
			return f.withClient(func(c *client.Client) error {
				if err := c.DeleteRule(cmd.Context(), args[0]); err != nil {
					return err
				}
				if f.output == formatJSON {
					return printJSON(cmd.OutOrStdout(), map[string]any{"deleted": args[0]})
				}
				_, err := fmt.Fprintf(cmd.ErrOrStderr(), "rule %s is deleted\n", args[0])
				return err
			})
		},
	}
	f.addTo(cmd, env, formatPlain)
	return cmd
}
