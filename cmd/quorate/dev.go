package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/quorate-db/quorate/internal/devcluster"
	"github.com/quorate-db/quorate/internal/server"
	"github.com/quorate-db/quorate/internal/spool"
	"github.com/quorate-db/quorate/kv"
)

// devDeadGrace is short, so that users who kill a node soon see the cluster recover.
const devDeadGrace = "dead_grace=10s"

// devDelayMax is the longest round trip between zones that the default settings are made for.
const devDelayMax = 400 * time.Millisecond

func devCommand(env lookupEnv) *cobra.Command {
	var o devcluster.Options
	var settings settingFlag
	var origins []string
	cmd := &cobra.Command{
		Use: "dev", SuggestFor: []string{"start", "run", "demo"},
		Short: "Run a whole cluster on this machine",
		Long: `Run a whole cluster on this machine: one process for each node, on loopback.

Ctrl-C stops it. The data is temporary unless --data-dir is set; then the next start
uses the same data, and all nodes that were added. Kill a node to see the others take
over ('quorate dev kill-node node3'), and start it again ('quorate dev start-node node3').
Add a node with 'quorate dev add-node', remove one with 'quorate nodes remove'.

To try distant regions, set --zones eu,us,ap --delay 100ms: a round trip between nodes of
different zones then takes 100 ms, 50 ms each way. Clients reach every node without delay.

Traffic between the nodes is encrypted with a secret that is created in the data
directory, unless --insecure is set. With --tls, clients use HTTPS with a certificate
that is derived from the same secret; how to trust it is printed. With --auth, clients
need tokens: the root token is printed once and stored in the data directory.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			warnOfDeprecated(cmd)
			if err := settings.applyAliases(cmd.Flags()); err != nil {
				return err
			}
			if err := settings.config.Validate(); err != nil {
				return usageError{err}
			}
			o.NodesGiven = cmd.Flags().Changed("nodes")
			secret, _ := env(secretEnv)
			o.OwnSecret = secret != "" // which the nodes inherit
			var err error
			if o.OwnAuthority, err = authorities(env, ""); err != nil {
				return usageError{err}
			}
			if err := completeDevOptions(&o); err != nil {
				return err
			}
			if err := server.CheckOrigins(origins); err != nil {
				return usageError{err}
			}
			o.ServeArgs = settings.args
			for _, origin := range origins {
				o.ServeArgs = append(o.ServeArgs, "--allow-origin="+origin)
			}
			stdout := spool.Start(cmd.OutOrStdout())
			defer stdout.Close()
			return devcluster.Run(cmd.Context(), o, stdout, spoolMessages(cmd))
		},
	}
	f := cmd.Flags()
	addDevFlags(cmd, &o)
	f.StringSliceVar(&origins, "allow-origin", nil, "web origins whose pages may use keys, such as http://localhost:5173")
	settings.addTo(f)
	_ = settings.Set(devDeadGrace)
	settings.given = nil
	addSettingAliases(f)
	cmd.AddCommand(devAddNodeCommand(env),
		devNodeCommand("start", "Start a node that was killed", "runs", devcluster.StartNode),
		devNodeCommand("kill", "Kill a node, as a crash would", "was killed", devcluster.KillNode))
	return cmd
}

func addDevFlags(cmd *cobra.Command, o *devcluster.Options) {
	f := cmd.Flags()
	f.IntVar(&o.Nodes, "nodes", 5, "number of nodes, 1 to 50")
	f.IntVar(&o.Port, "port", devcluster.DefaultPort, "HTTP port of the first node; the peer port of each node is 100 higher")
	f.IntVar(&o.EtcdPort, "etcd-port", 0, "serve the keyspace \"etcd\" to etcd's clients, at the first node on this port")
	f.IntVar(&o.Shards, "shards", 8, "number of shards of a new cluster")
	f.IntVar(&o.ReplicationFactor, "replication-factor", 0, "copies of each shard (default: 3, or as many as there are nodes)")
	f.StringVar(&o.DataDir, "data-dir", "", "folder to keep the data in (default: a temporary one)")
	f.StringSliceVar(&o.Zones, "zones", nil, "zones to spread the nodes over, in turn")
	f.DurationVar(&o.Delay, "delay", 0, "round trip between nodes of different --zones, up to 400ms")
	f.BoolVar(&o.Insecure, "insecure", false, "do not secure the traffic between the nodes")
	f.BoolVar(&o.Auth, "auth", false, "require tokens from clients, and print the root token when it is created")
	f.BoolVar(&o.TLS, "tls", false, "serve clients over HTTPS, with certificates signed by the cluster's authority")
}

// completeDevOptions checks the flags and fills in the defaults that depend on other flags.
func completeDevOptions(o *devcluster.Options) error {
	if o.Nodes < 1 || o.Nodes > 50 {
		return usageError{fmt.Errorf("--nodes %d: want 1 to 50", o.Nodes)}
	}
	if o.Port < 1 || o.Port+devcluster.PeerPortOffset+o.Nodes > 65536 {
		return usageError{fmt.Errorf("--port %d: want a lower port: %d nodes need consecutive ports, and peer ports %d higher", o.Port, o.Nodes, devcluster.PeerPortOffset)}
	}
	if o.Delay < 0 || o.Delay > devDelayMax {
		return usageError{fmt.Errorf("--delay %s: want 0 to %s", o.Delay, devDelayMax)}
	}
	if o.Delay > 0 && len(slices.Compact(slices.Clone(o.Zones))) < 2 {
		return usageError{errors.New("--delay applies between zones: name at least two, such as --zones eu,us,ap")}
	}
	if o.EtcdPort < 0 || o.EtcdPort+o.Nodes > 65536 {
		return usageError{fmt.Errorf("--etcd-port %d: want the first of %d consecutive ports", o.EtcdPort, o.Nodes)}
	}
	if o.TLS && o.Insecure {
		return usageError{errors.New("--tls and --insecure exclude each other: the certificates are derived from the cluster secret")}
	}
	if o.Shards < 1 || o.Shards > server.InitialShardsMax {
		return usageError{fmt.Errorf("--shards %d: want 1 to %d", o.Shards, server.InitialShardsMax)}
	}
	if o.ReplicationFactor == 0 {
		o.ReplicationFactor = min(3, o.Nodes)
	}
	if o.ReplicationFactor < 1 || o.ReplicationFactor > kv.ReplicationFactorMax {
		return usageError{fmt.Errorf("--replication-factor %d: want 1 to %d", o.ReplicationFactor, kv.ReplicationFactorMax)}
	}
	if o.ReplicationFactor > o.Nodes {
		return usageError{fmt.Errorf("--replication-factor %d: there are only %d nodes", o.ReplicationFactor, o.Nodes)}
	}
	return nil
}

func devAddNodeCommand(env lookupEnv) *cobra.Command {
	var port int
	var zone string
	output := formatTable
	cmd := &cobra.Command{
		Use:   "add-node",
		Short: "Add a node to the running cluster",
		Long: `Add a node to the cluster that 'quorate dev' runs, and wait until it is ready. That
'quorate dev' stops it together with the others.`,
		Example: "  quorate dev add-node\n  quorate dev add-node --zone c",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			row, err := devcluster.AddNode(cmd.Context(), port, zone)
			if err != nil {
				return devError(err)
			}
			if output == formatJSON {
				return printJSON(cmd.OutOrStdout(), row)
			}
			t := table{heading: []string{"NODE", "PID", "ZONE", "HTTP", "LOG"}}
			t.add(text(row.Name), number(row.PID), text(dash(shown(row.Zone))), text(row.HTTP), text(row.Log))
			return t.print(cmd.OutOrStdout(), output, colours(cmd.OutOrStdout(), env))
		},
	}
	f := cmd.Flags()
	f.IntVar(&port, "port", devcluster.DefaultPort, "the --port of that 'quorate dev'")
	f.StringVar(&zone, "zone", "", "the node's zone (default: the next of --zones)")
	f.VarP(&output, "output", "o", "output format")
	return cmd
}

// devNodeCommand returns a command that applies act to one node and prints the outcome.
func devNodeCommand(verb, short, done string, act func(context.Context, int, string) (devcluster.Node, error)) *cobra.Command {
	var port int
	cmd := &cobra.Command{
		Use:     verb + "-node NODE",
		Short:   short,
		Example: "  quorate dev " + verb + "-node node3",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			row, err := act(cmd.Context(), port, args[0])
			if err == nil {
				_, err = fmt.Fprintf(cmd.OutOrStdout(), "%s %s\n", row.Name, done)
			}
			return devError(err)
		},
	}
	cmd.Flags().IntVar(&port, "port", devcluster.DefaultPort, "the --port of that 'quorate dev'")
	return cmd
}

// devError sets the exit code for a cluster that is not running.
func devError(err error) error {
	if errors.As(err, new(devcluster.NotRunningError)) {
		return exitError{exitUnavailable, err.Error()}
	}
	return err
}
