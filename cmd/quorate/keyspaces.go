package main

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/kv"
)

func keyspacesCommand(env lookupEnv) *cobra.Command {
	var f clientFlags
	cmd := &cobra.Command{
		Use:   "keyspaces",
		Short: "List, create, change and drop keyspaces",
		Long: `List the keyspaces. A keyspace is a named prefix that is one shard. It counts revisions,
and has leases and a quota.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return f.withClient(func(c *client.Client) error {
				all, err := keyspacesWithUsage(cmd.Context(), c)
				if err != nil {
					return err
				}
				return f.show(cmd.OutOrStdout(), map[string]any{"keyspaces": all}, keyspacesTable(all...))
			})
		},
	}
	f.addTo(cmd, env, formatTable)
	cmd.AddCommand(keyspacesCreateCommand(env), keyspacesSetCommand(env), keyspacesDropCommand(env), keyspacesImportCommand(env))
	return cmd
}

// keyspacesWithUsage lists the keyspaces. One whose shard does not respond has no usage.
func keyspacesWithUsage(ctx context.Context, c *client.Client) ([]client.Keyspace, error) {
	all, err := c.Keyspaces(ctx)
	for i := range all {
		if k, err := c.Keyspace(ctx, all[i].Name); err == nil {
			all[i] = k
		}
	}
	return all, err
}

func keyspacesTable(all ...client.Keyspace) table {
	t := table{
		heading: []string{"NAME", "PREFIX", "STAGE", "REVISION", "USED", "QUOTA", "LEASES", "DEFAULT TTL", "HISTORY"},
		drop:    []string{"HISTORY", "DEFAULT TTL"},
	}
	right := func(s string) cell { return cell{text: s, right: true} }
	duration := func(d kv.Duration) cell {
		if d == 0 {
			return text("-")
		}
		return text(d.String())
	}
	for i := range all {
		k := &all[i]
		prefix := string(k.PrefixB64)
		if k.Prefix != nil {
			prefix = *k.Prefix
		}
		revision, used, leases := right("-"), right("-"), right("-")
		if u := k.Usage; u != nil {
			revision, used, leases = number(u.Revision), right(bytesShown(u.Bytes)), number(u.Leases)
		}
		t.add(text(shown(k.Name)), text(shown(prefix)), text(shown(k.Stage)), revision, used, right(bytesShown(k.QuotaBytes)), leases,
			duration(k.DefaultTTL), duration(k.History))
	}
	return t
}

// keyspaceFlags are the settings of a keyspace.
type keyspaceFlags struct {
	quota               sizeFlag
	defaultTTL, history spanFlag
}

func (k *keyspaceFlags) addTo(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.Var(&k.quota, "quota", "limit for live keys and values, at most 128GiB (a new keyspace: 2GiB)")
	flags.Var(&k.defaultTTL, "default-ttl", "let keys that are put without a TTL or a lease expire after this time; 0s = never")
	flags.Var(&k.history, "history", "keep old revisions this long, if that is longer than the setting history")
}

// order returns the settings that the command line names.
func (k *keyspaceFlags) order(cmd *cobra.Command) (o client.KeyspaceOrder) {
	if cmd.Flags().Changed("quota") {
		o.QuotaBytes = (*int64)(&k.quota)
	}
	if cmd.Flags().Changed("default-ttl") {
		o.DefaultTTL = (*kv.Duration)(&k.defaultTTL)
	}
	if cmd.Flags().Changed("history") {
		o.History = (*kv.Duration)(&k.history)
	}
	return o
}

func (f *clientFlags) setKeyspace(ctx context.Context, w io.Writer, c *client.Client, name string, o client.KeyspaceOrder) error {
	k, err := c.SetKeyspace(ctx, name, o)
	if err != nil {
		return err
	}
	return f.show(w, k, keyspacesTable(k))
}

func keyspacesCreateCommand(env lookupEnv) *cobra.Command {
	var f clientFlags
	var settings keyspaceFlags
	var keys keyFlag
	var prefix string
	cmd := &cobra.Command{
		Use:   "create NAME",
		Short: "Create a keyspace",
		Long: `Create a keyspace, and wait until it is open. Its prefix must have no keys. If the keyspace
exists with that prefix, the command applies the given settings to it.`,
		Example: "  quorate keyspaces create patroni\n  quorate keyspaces create k8s --prefix clusters/prod/ --quota 8GiB",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			o := settings.order(cmd)
			if err := keys.decodeAll(&prefix); err != nil {
				return err
			}
			if cmd.Flags().Changed("prefix") && prefix == "" {
				return usagef("--prefix is empty")
			}
			o.PrefixB64 = []byte(prefix)
			return f.withClient(func(c *client.Client) error { return f.setKeyspace(cmd.Context(), cmd.OutOrStdout(), c, args[0], o) })
		},
	}
	f.addTo(cmd, env, formatTable)
	settings.addTo(cmd)
	keys.addTo(cmd)
	cmd.Flags().StringVar(&prefix, "prefix", "", "what its keys begin with (default: the name and a slash)")
	return cmd
}

func keyspacesSetCommand(env lookupEnv) *cobra.Command {
	var f clientFlags
	var settings keyspaceFlags
	cmd := &cobra.Command{
		Use:     "set NAME",
		Short:   "Change the settings of a keyspace",
		Long:    "Change the given settings of a keyspace. The others stay as they are.",
		Example: "  quorate keyspaces set k8s --quota 8GiB --history 15m",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return f.withClient(func(c *client.Client) error {
				if _, err := c.Keyspace(cmd.Context(), args[0]); err != nil { // a mistyped name must not create one
					return err
				}
				return f.setKeyspace(cmd.Context(), cmd.OutOrStdout(), c, args[0], settings.order(cmd))
			})
		},
	}
	f.addTo(cmd, env, formatTable)
	settings.addTo(cmd)
	cmd.MarkFlagsOneRequired("quota", "default-ttl", "history")
	return cmd
}

func keyspacesDropCommand(env lookupEnv) *cobra.Command {
	var f clientFlags
	var yes bool
	cmd := beginsOperation(env, &cobra.Command{
		Use:     "drop NAME",
		Short:   "Delete a keyspace with all its keys",
		Long:    "Delete a keyspace with all its keys and leases. The command asks before it does that.",
		Example: "  quorate keyspaces drop staging --yes",
		Args:    cobra.ExactArgs(1),
	}, &f, func(cmd *cobra.Command, c *client.Client, args []string) (client.Operation, error) {
		if !yes {
			fmt.Fprintf(cmd.ErrOrStderr(), "This deletes keyspace %s with all its keys. Type yes to continue: ", shown(args[0]))
			answer, err := readLine(cmd.Context(), cmd.InOrStdin(), "nothing was deleted")
			if err == nil && answer != "yes" {
				err = errors.New("not confirmed: nothing was deleted (answer yes, or use --yes)")
			}
			if err != nil {
				return client.Operation{}, err
			}
		}
		return c.DropKeyspace(cmd.Context(), args[0])
	})
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask")
	return cmd
}
