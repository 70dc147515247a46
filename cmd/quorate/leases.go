package main

import (
	"errors"
	"fmt"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/kv"
)

// leaseFlag is the id of a lease on the command line, 0 if not given.
type leaseFlag int64

// String, Set and Type implement pflag.Value.
func (l *leaseFlag) String() string { return strconv.FormatInt(int64(*l), 10) }

// Set reads an id.
func (l *leaseFlag) Set(s string) error {
	id, err := strconv.ParseInt(s, 10, 64)
	if err != nil || id == 0 {
		return errors.New("want the decimal id of a lease, as 'quorate leases' lists it")
	}
	*l = leaseFlag(id)
	return nil
}

// Type names the flag's values in help texts.
func (l *leaseFlag) Type() string { return "id" }

func leasesCommand(env lookupEnv) *cobra.Command {
	var f clientFlags
	cmd := &cobra.Command{
		Use:   "leases KEYSPACE",
		Short: "List, grant, renew and revoke the leases of a keyspace",
		Long: `List the leases of a keyspace. A lease is a time to live that keys share: when it expires
or is revoked, they are deleted together. 'quorate put --lease' attaches a key.`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return f.withClient(func(c *client.Client) error {
				all, err := c.Leases(cmd.Context(), args[0])
				if err != nil {
					return err
				}
				return f.show(cmd.OutOrStdout(), map[string]any{"leases": all}, leasesTable(all...))
			})
		},
	}
	f.addTo(cmd, env, formatTable)
	cmd.AddCommand(leasesGrantCommand(env), leasesRenewCommand(env), leasesRevokeCommand(env))
	return cmd
}

func leasesTable(all ...client.Lease) table {
	t := table{heading: []string{"ID", "TTL", "EXPIRES", "KEYS"}}
	for _, l := range all {
		t.add(number(l.ID), text(l.TTL.String()), text(timeShown(l.Expires.Time)), number(l.Keys))
	}
	return t
}

func leasesGrantCommand(env lookupEnv) *cobra.Command {
	var f clientFlags
	cmd := &cobra.Command{
		Use:     "grant KEYSPACE TTL",
		Short:   "Create a lease and print its id",
		Example: "  quorate leases grant app 30s",
		Args:    cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			ttl, err := kv.ParseDuration(args[1])
			if err != nil {
				return usagef("TTL %q: %w", args[1], err)
			}
			return f.withClient(func(c *client.Client) error {
				l, err := c.GrantLease(cmd.Context(), args[0], ttl)
				if err != nil {
					return err
				}
				t := leasesTable(l)
				if f.output == formatPlain {
					t.rows[0] = t.rows[0][:1]
				}
				return f.show(cmd.OutOrStdout(), l, t)
			})
		},
	}
	f.addTo(cmd, env, formatPlain)
	return cmd
}

// aboutLease completes a command whose arguments are a keyspace and the id of a lease.
func aboutLease(env lookupEnv, cmd *cobra.Command, do func(f *clientFlags, c *client.Client, keyspace string, id int64) error) *cobra.Command {
	var f clientFlags
	cmd.Args = cobra.ExactArgs(2)
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		var id leaseFlag
		if err := id.Set(args[1]); err != nil {
			return usagef("lease %q: %w", args[1], err)
		}
		return f.withClient(func(c *client.Client) error { return do(&f, c, args[0], int64(id)) })
	}
	f.addTo(cmd, env, formatTable)
	return cmd
}

func leasesRenewCommand(env lookupEnv) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "renew KEYSPACE ID",
		Short: "Begin the TTL of a lease again",
		Long: `Restart the TTL of a lease. Exit code 3 if the lease has expired or was revoked.

--keep-alive keeps trying through an outage of the cluster, which leases survive. A note
on standard error says when no renewal has succeeded for nearly the whole TTL.`,
	}
	keep := cmd.Flags().Bool("keep-alive", false, "renew it until the command is interrupted or the lease is lost")
	return aboutLease(env, cmd, func(f *clientFlags, c *client.Client, keyspace string, id int64) error {
		if *keep {
			notify := func(err error) {
				if err != nil {
					fmt.Fprintf(cmd.ErrOrStderr(), "the lease is not being renewed and may expire (%v); retrying\n", err)
				} else {
					fmt.Fprintln(cmd.ErrOrStderr(), "the lease is renewed again")
				}
			}
			if err := c.KeepAliveNotify(cmd.Context(), keyspace, id, notify); cmd.Context().Err() == nil {
				return err
			}
			return nil
		}
		l, err := c.RenewLease(cmd.Context(), keyspace, id)
		if err != nil {
			return err
		}
		return f.show(cmd.OutOrStdout(), l, leasesTable(l))
	})
}

func leasesRevokeCommand(env lookupEnv) *cobra.Command {
	cmd := &cobra.Command{Use: "revoke KEYSPACE ID", Short: "Delete a lease and its keys"}
	return aboutLease(env, cmd, func(f *clientFlags, c *client.Client, keyspace string, id int64) error {
		r, err := c.RevokeLease(cmd.Context(), keyspace, id)
		if err != nil {
			return err
		}
		t := table{heading: []string{"DELETED KEYS", "REVISION"}}
		t.add(number(r.Deleted), number(r.Revision))
		return f.show(cmd.OutOrStdout(), r, t)
	})
}
